"""Gives the TLS lines of a drop-in's redis.conf their meaning in Redis (docs/reference/access-control.md).

The record's `router_port` is the TLS port, and the nodes have no other kind. So no port admits more than
Redis did. Only a cold start changes anything, because running processes must keep knowing each other.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from deploy.drop_in.preset import PORTS, port_of_redis
from deploy.local.access.tls_files import member_file
from deploy.spec.facts import DropInTls, Facts
from deploy.spec.options import ANY_PORT, UpOptions
from deploy.spec.spec import Tls
from node.config.tls_parameters import MEMBER_FILE

if TYPE_CHECKING:
    from node.config.config import Config


class OwnerTls:
    """Decides the TLS of one start, without I/O. Unless it is told to `follow` a file, that stays as it is.

    Attributes:
        notes: for the owner.
    """

    def __init__(self, facts: Facts) -> None:
        self.notes: list[str] = []
        self._facts = facts
        self._known = known = facts.known

        self._before = facts.drop_in_tls
        self._wanted = None if known is None else self._before
        self._had_tls = facts.has_tls
        is_left_by_failed_start = known is None and self._before is not None
        self._ends_tls = is_left_by_failed_start and not facts.options.tls

    def outcome(self, options: UpOptions) -> Tls:
        """`options`: the result of `follow`, if that was called."""
        return Tls(options.tls or (self._had_tls and not self._ends_tls), self._wanted)

    def follow(self, options: UpOptions) -> UpOptions:
        """Completes the options from the redis.conf, if they name one. Raises PlanError."""
        if options.file is None:
            return options
        if self._facts.running:
            names_plain_port = self._before and options.router_port == self._before.plain_port
            return replace(options, router_port=None) if names_plain_port and options.router_port else options

        config, last_file = options.file.config, self._facts.file.last
        last = last_file.own if last_file is not None and last_file.own else None
        edited = {name for name in PORTS if last and last[name] != config.show(name)}
        if not config.integer("tls-port"):
            is_left_over = self._before is not None and last is not None and not config.text("tls-cert-file")
            if "tls-port" in edited or is_left_over:
                self._follow_removal(options, config)
            return options

        # Whatever a killed start has left behind, the tls-port must not serve without TLS.
        is_at_tls_port = self._known is not None and self._known.router_port == config.integer("tls-port")
        has_tls = options.tls or self._had_tls or is_at_tls_port
        if self._known is not None and not (has_tls or edited):
            self.notes.append(
                f"warning: the tls-port of {config.file} stays closed, because this drop-in was made without"
                f" TLS. To open it, start once with --tls --router-port {config.integer('tls-port')}"
            )
            return options

        shows_generated = options.tls or (self._had_tls and self._before is None)
        if shows_generated and not config.text("tls-cert-file"):  # no Redis starts with such a file
            self._wanted = None
            return options

        options, plain_port = self._choose_ports(options, config, edited, is_same_file=last is not None)
        self._ends_tls = False
        self._wanted = DropInTls(plain_port, has_member_file=not self._must_share_certificate(config))
        self._note_changes(config, plain_port)

        had_tls_cluster = self._known is not None and self._had_tls and self._before is None
        if had_tls_cluster and "tls-cluster" not in config.given:  # MIGRATE must not lose its TLS
            options = replace(options, settings=options.settings.then("tls-cluster=yes"))
        return replace(options, tls=True)

    def _follow_removal(self, options: UpOptions, config: Config) -> None:
        if not options.tls:
            self._wanted = None
            self._ends_tls = self._had_tls
            return

        self.notes.append(f"warning: {config.file} has no tls-port, but --tls keeps TLS on for all clients")
        keeps_lines = config.text("tls-cert-file")
        self._wanted = replace(self._before, plain_port=0) if self._before and keeps_lines else None

    def _choose_ports(
        self, options: UpOptions, config: Config, edited: set[str], *, is_same_file: bool
    ) -> tuple[UpOptions, int]:
        """The options with the TLS port, and the plain port or 0."""
        known = self._known
        port, tls_port = config.integer("port"), port_of_redis(config)
        if not port or port == tls_port:
            return options, 0

        if known is None:
            plain_before = port
        elif self._had_tls:
            plain_before = self._before.plain_port if self._before else 0
        else:
            plain_before = known.router_port

        # --router-port goes on naming the port that plain clients use.
        names_plain_port = plain_before not in (0, tls_port) and options.router_port == plain_before
        if names_plain_port and not options.tls:
            return replace(options, router_port=tls_port), plain_before

        chosen = options.router_port
        if chosen is None and known is not None and (not edited or options.port == ANY_PORT):
            chosen = known.router_port
        elif chosen is None and options.port != ANY_PORT:
            chosen = tls_port

        closed = f"the plain port {port} stays closed"
        if chosen != tls_port:  # as in a trial beside the running Redis
            self.notes.append(f"{closed}, because the drop-in is not at the tls-port of {config.file}")
            return options, 0
        if self._before is not None and plain_before and is_same_file and not edited:
            return options, plain_before
        if not plain_before and "port" not in {*config.given, *edited}:
            self.notes.append(f"{closed}, as before. Write 'port {port}' or 'port 0' into {config.file}")
            return options, 0
        return options, port

    def _must_share_certificate(self, config: Config) -> bool:
        """Members that were joined by hand know the others by the owner's certificate."""
        has_member_file = config.text(MEMBER_FILE) or (self._before and self._before.has_member_file)
        if self._known is None or not self._had_tls or has_member_file:
            return False
        return self._facts.decided.has_outside_members

    def _note_changes(self, config: Config, plain_port: int) -> None:
        assert self._wanted is not None
        if self._known is None:
            return
        if not self._had_tls:
            if (port := self._known.router_port) == config.integer("tls-port"):
                others = f"use port {plain_port}" if plain_port else "need a 'port' line there"
                self.notes.append(
                    f"warning: port {port} now accepts only TLS, because it is the tls-port of {config.file}."
                    f" Clients without TLS {others}"
                )
            return

        was_set = self._known.settings.has("tls-auth-clients")
        if self._before is None and not was_set and "tls-auth-clients" not in config.given:
            self.notes.append(
                "warning: TLS clients now need a certificate, as in Redis. To admit them without one, write"
                f" 'tls-auth-clients no' into {config.file}"
            )

        if not self._wanted.has_member_file:
            self._wanted = replace(self._wanted, plain_port=0)
            file = member_file(self._known.directory)
            self.notes.append(
                "warning: members were joined by hand, so all members go on trusting tls-ca-cert-file, and no"
                f" plain port opens. To end that, give them a copy of {file} as {MEMBER_FILE}, and start with"
                f" --set {MEMBER_FILE}={file}"
            )
        elif plain_port and not (self._before and self._before.plain_port):
            self.notes.append(f"warning: port {plain_port} now serves without TLS; 'port 0' closes it")
