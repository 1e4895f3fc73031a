"""The gossip keys of a process: a file, read at the start, on CONFIG SET gossip-key-file, and on SIGHUP.

Every member reads its own copy. Where the owner names none, it is OWN_KEYS_FILE (gossip/handover.py).
"""

import json
import logging
import secrets
import signal
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from foundation.durable_files import replace_file
from gossip.handover import Handover
from gossip.sealing import PLAIN, Keyring
from gossip.service import Service
from node.acl.member_login import is_own
from node.config.config import Config, StartError
from node.config.config_file import replace_file as replace_text
from node.config.key_file import OWN_KEYS_FILE, gossip_key_file, load_keyring
from node.config.siblings import Siblings
from node.persistence.file_keys import PARAMETER as FILES_PARAMETER

if TYPE_CHECKING:
    from node.acl.users import Users

log = logging.getLogger("grapevine.node")

PARAMETER: Final = "gossip-key-file"
CHOICE_FILE: Final = "gossip-key-file.json"
SHARED_FILE: Final = "tls/gossip.keys"  # in the directory of a local cluster
KEY_BYTES: Final = 32
SEALING_STEPS: Final = (1, 2, 3)  # accept the key, encrypt with it, refuse plain messages


def restore_choice(config: Config) -> ChosenKeyFile:
    """Puts the key file that CONFIG SET chose in an earlier run into `config`. Call it before all else.

    Otherwise a process restarted with its old command line could come back without encryption. The choice
    ends when the command line or the configuration file names a different file than it did before.

    Raises:
        StartError: the chosen key file can no longer be used.
    """
    siblings = None if PARAMETER in config.given else Siblings.of(config)
    if siblings is not None and (shared := siblings.directory / SHARED_FILE).exists():  # started by hand
        config.set_many([(PARAMETER, str(shared))])

    choice = ChosenKeyFile(Path(config.text("dir")), config.text(PARAMETER))
    if (chosen := choice.of_last_run()) != config.text(PARAMETER):
        try:
            load_keyring(PARAMETER, chosen)
        except ValueError as error:
            raise StartError(
                f"{error}. CONFIG SET chose this file: bring it back, or remove {choice.path}"
            ) from error

        config.set_many([(PARAMETER, chosen)])
    return choice


def gossip_keyring(config: Config) -> Keyring:
    """The keys to start with. Raises StartError if their file cannot be used."""
    try:
        return _present_keys(config)
    except ValueError as error:
        raise StartError(str(error)) from error


def _present_keys(config: Config) -> Keyring:
    return load_keyring(PARAMETER, gossip_key_file(config))


def share_gossip_keys(config: Config, service: Service, users: Users) -> None:
    """Gives a new member a key, and lets it hand that over or take another cluster's.

    Raises:
        StartError: the key cannot be stored.
    """
    file = service.state_directory / OWN_KEYS_FILE

    def keep(keyring: Keyring) -> None:
        if keyring == PLAIN:
            file.unlink(missing_ok=True)
        else:
            replace_file(file, keyring.as_text().encode())
        service.use_keys(keyring)

    def handover() -> Handover | None:
        if config.text(PARAMETER):  # the owner's key is never given away
            return None

        password = users.password_for_joining()
        is_guarded_by_certificates = not password and not config.integer("port")
        if password is None or is_guarded_by_certificates:
            return None
        return Handover(service.keyring, password, keep, is_own(users.member_login))

    service.handover = handover

    needs_key = service.is_first_start and PARAMETER not in config.given and not gossip_key_file(config)
    if needs_key:
        try:
            keep(Keyring((secrets.token_bytes(KEY_BYTES),)))
        except OSError as error:
            raise StartError(f"cannot write the gossip key to {file}: {error.strerror}") from error


def watch_gossip_keys(config: Config, service: Service, choice: ChosenKeyFile) -> None:
    """Makes CONFIG SET gossip-key-file read the file, even if its name stays the same, and store its name.

    A change of encryption-key-file rewrites the state file. `service` must have locked the directory.
    """
    choice.drop_outdated()
    file = gossip_key_file(config)

    def use(_value: object) -> None:
        nonlocal file
        keyring = _present_keys(config)
        if gossip_key_file(config) != file:
            _check_other_file(config, service, keyring)

        # The choice is stored first, so a failure to store it leaves the keys as they are.
        choice.keep(config.text(PARAMETER))
        service.use_keys(keyring)
        file = gossip_key_file(config)

    def rewritten() -> None:
        if PARAMETER not in config.on_command_line:  # the next start finds the present value in the file
            choice.forget(config.text(PARAMETER))

    config.on_change(PARAMETER, use, now=False)
    config.after_rewrite(rewritten)
    config.on_change(FILES_PARAMETER, lambda _: service.save_soon(), now=False)


def _check_other_file(config: Config, service: Service, keyring: Keyring) -> None:
    """Unrelated keys would part us from the others, or let a client bring a member that we log in to."""
    is_related = not set(keyring.keys).isdisjoint(service.keyring.keys)
    has_nothing_to_lose = len(service.topology.members) == 1 and not config.text("masterauth")
    if not (is_related or has_nothing_to_lose or service.keyring == PLAIN):
        raise ValueError(
            "another file must also have the present key: see Gossip keys in docs/operate/security.md"
        )


def take_sealing_step(config: Config, key: str, step: int) -> None:
    """Takes one of the SEALING_STEPS towards a bus with this key. It never goes back.

    Raises:
        ValueError: the key is malformed, or this member has another one.
        OSError, SetError: it cannot be stored.
    """
    # The key file before the first step, and after each. Its first line encrypts, and all are accepted.
    texts = ["none\n", f"none\n{key}\n", f"{key}\nnone\n", f"{key}\n"]
    keyrings = list(map(Keyring.parse, texts))

    present = _present_keys(config)
    if present not in keyrings:
        raise ValueError(f"this member already has another key, in {gossip_key_file(config)}")

    if keyrings.index(present) <= step:
        replace_file(Path(config.text("dir"), OWN_KEYS_FILE), texts[step].encode())
        config.set_many([(PARAMETER, "")])

    # By the last step all members encrypt. From then on all of a launcher's processes use its one file.
    if step == SEALING_STEPS[-1] and (siblings := Siblings.of(config)) is not None:
        shared = siblings.directory / SHARED_FILE
        shared.parent.mkdir(exist_ok=True)
        replace_text(shared, texts[step].encode())
        config.set_many([(PARAMETER, str(shared))])


class ChosenKeyFile:
    """Saves the key file that CONFIG SET chose, so that the choice survives a restart.

    Args:
        directory: the member's state directory.
        given: the key file named on the command line or in the configuration file.
    """

    def __init__(self, directory: Path, given: str) -> None:
        self.path = directory / CHOICE_FILE
        self._given = self._kept = given
        self._is_outdated = False

    def of_last_run(self) -> str:
        """Returns the key file to use: the saved choice, unless `given` has changed since it was saved.

        Raises:
            StartError: the saved choice cannot be read.
        """
        try:
            choice = json.loads(self.path.read_text())
            given = str(choice["given"])
            chosen = str(choice["chosen"])
        except FileNotFoundError:
            return self._given
        except (OSError, ValueError, KeyError, TypeError) as error:
            raise StartError(
                f"{self.path} cannot be read ({error}), and it records which gossip keys CONFIG SET chose:"
                f" remove it, and name the key file with --set {PARAMETER}=FILE"
            ) from error

        self._is_outdated = given != self._given
        if not self._is_outdated:
            self._kept = chosen
        return self._kept

    def drop_outdated(self) -> None:
        """Deletes a choice that `of_last_run` has passed over, so that it cannot apply again."""
        if self._is_outdated:
            self.forget(self._given)

    def forget(self, given: str) -> None:
        """Deletes the choice, because the configuration now names `given`. Raises OSError."""
        self._given = self._kept = given
        self.path.unlink(missing_ok=True)

    def keep(self, chosen: str) -> None:
        """Remembers a choice.

        Raises:
            ValueError: the choice cannot be saved.
        """
        # The next run may have another working directory.
        chosen = str(Path(chosen).absolute()) if chosen else ""
        if chosen == self._kept:
            return

        try:
            replace_file(self.path, json.dumps({"given": self._given, "chosen": chosen}).encode())
        except OSError as error:
            raise ValueError(
                f"{PARAMETER} would be forgotten, {self.path} cannot be written: {error.strerror}"
            ) from error
        self._kept = chosen


async def reload_on_hangup(
    config: Config, service: Service, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Reloads the key file at each SIGHUP. An unusable file is logged and changes nothing.

    Without a key file the signal is only logged. Exiting would lose the data in memory.
    """
    with trio.open_signal_receiver(signal.SIGHUP) as signals:
        task_status.started()
        async for _ in signals:
            if not gossip_key_file(config):
                log.info("SIGHUP: nothing to reload, %s is not set", PARAMETER)
                continue

            try:
                service.use_keys(_present_keys(config))
            except ValueError as error:
                log.error("keeping the current gossip keys: %s", error)
