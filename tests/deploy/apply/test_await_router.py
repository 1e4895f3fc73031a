"""The wait of the old server's unit, at a boot. tests/machines runs it under systemd."""

import os
import socket
import subprocess
from pathlib import Path

import pytest

from deploy.apply import cluster_file
from node.config.config import Config

SCRIPT = Path(cluster_file.__file__).with_name("await_router.sh")


@pytest.mark.parametrize(
    ("bind", "address"),
    [("127.0.0.2", "127.0.0.2"), ("-127.0.0.3 127.0.0.2", "127.0.0.2"), ("* -::*", "127.0.0.1")],
)
def test_it_ends_when_the_only_port_is_one_with_tls_at_its_own_address(tmp_path, bind, address):
    # The router's unit is active at the first look. A second look shows that the first has missed the port.
    systemctl, looks = tmp_path / "systemctl", tmp_path / "looks"
    systemctl.write_text(f'#!/bin/sh\necho look >>{looks}\n[ "$(cat {looks})" = look ]\n')
    systemctl.chmod(0o755)
    (tmp_path / "router.conf").write_text(f"router-local-config {tmp_path}/app.conf\n")

    with socket.create_server((address, 0)) as listener:
        config = Config.load(None, ["port=0", f"tls-port={listener.getsockname()[1]}", f"bind={bind}"])
        (tmp_path / "app.conf").write_text("\n".join([*config.lines(config.given), ""]))
        subprocess.run(
            ["bash", SCRIPT, "router.service", tmp_path / "router.conf"],
            env={"PATH": f"{tmp_path}:{os.environ['PATH']}"},
            check=True,
        )
    assert looks.read_text() == "look\n"
