"""Scripts may abbreviate options. A new option must not make a released abbreviation ambiguous."""

import argparse

import pytest

from chaos.cli import build_parser as chaos_parser
from deploy.commands.main import build_parser
from deploy.kubernetes.pod import parser as pod_parser
from manage.cli import build_parser as manage_parser
from node.server import build_parser as node_parser
from router.server import build_parser as router_parser

PARSERS = {
    "node": node_parser, "router": router_parser, "pod": pod_parser, "chaos": chaos_parser,
    "manage": manage_parser,
}  # fmt: skip
# The options of 0.5, by command.
RELEASED = {
    "": "version",
    "up": "engine shards nodes threads replicas port host dir router-port no-router cluster-mode"
    " primary-port reader-port sentinel-port router-mode memcached-port detach config set auth tls"
    " at-rest-encryption zones restore fork no-restart log-bytes-max",
    "down": "dir force",
    "enable-cluster": "dir yes",
    "scale": "shards nodes ending replicas dir dry-run auto min max memory load after cool-down host port"
    " url user password-file tls cacert cert key",
    "restart": "dir config set force exec host port url user password-file tls cacert cert key",
    "setup": "dir wheel set nodes port router-port without compose subnet",
    "rebalance": "host port url user password-file tls cacert cert key use-empty by dry-run",
    "follow": "check finish back release promote source-cacert source-password-file accept skip-types"
    " force replace no-users no-wait compress sample timeout no-way-back writers-stopped host"
    " port url user password-file tls cacert cert key",
    "status": "host port url user password-file tls cacert cert key json failovers",
    "delete": "match db yes host port url user password-file tls cacert cert key",
    "recover": "host port url user password-file tls cacert cert key yes",
    "console": "host port url user password-file tls cacert cert key",
    "backup": "host port url user password-file tls cacert cert key to encryption-key-file no-encryption",
    "backups": "host port url user password-file tls cacert cert key copy to from json"
    " encryption-key-file no-encryption",
    "restore": "host port url user password-file tls cacert cert key skip-types from until verify"
    " encryption-key-file",
    "node": "port bind dir cluster join replica-of config set log-level",
    "router": "port join dir bind config set",
    "pod": "port nodes dir shards replicas cluster-mode memory-percent zone-of-node password-file tls-dir"
    " encryption-key-file config set",
    "chaos kill-primary": "port peer host user password-file tls cacert cert key seed rate writers"
    " value-bytes op-timeout-ms whole-limit-s peer-node-timeout-ms json rounds"
    " durability restart-limit-s",
    "chaos freeze-primary": "port peer host user password-file tls cacert cert key seed rate writers"
    " value-bytes op-timeout-ms whole-limit-s peer-node-timeout-ms json rounds"
    " durability for-ms",
    "chaos hand-over": "port peer host user password-file tls cacert cert key seed rate writers"
    " value-bytes op-timeout-ms whole-limit-s peer-node-timeout-ms json rounds"
    " durability",
    "chaos stutter": "port peer host user password-file tls cacert cert key seed rate writers value-bytes"
    " op-timeout-ms whole-limit-s peer-node-timeout-ms json seconds for-ms pause-ms busy",
    "manage": "port host dir credentials encryption-key-file region other-region cache-port network"
    " strict-capacity s3 url log-format backup restore kubernetes context namespace image"
    " image-pull-secret user-id storage-class cluster-domain pod-network stop-clusters",
}


@pytest.mark.parametrize("command", RELEASED)
def test_every_released_abbreviation_means_what_it_did(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    path = command.split()
    parser = PARSERS[path.pop(0)]() if path and path[0] in PARSERS else build_parser()

    def outcome(option: str) -> argparse.Namespace | tuple[str, str]:
        try:
            return parser.parse_args([*path, f"--{option}", "1"])
        except SystemExit:  # the option takes another value or none, or needs other options
            return capsys.readouterr()

    options = [*RELEASED[command].split(), "help"]
    for option in options:
        wanted = outcome(option)
        for short in (option[:length] for length in range(1, len(option))):
            if sum(each.startswith(short) for each in options) == 1:
                assert outcome(short) == wanted, f"add --{short} as a hidden name of --{option}"
