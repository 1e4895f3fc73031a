"""Every file that a person types reads alike from every editor, and only given options override a file."""

import os

import pytest
import trio

from deploy.access_options import password_file
from deploy.kubernetes import pod
from deploy.local.access.password import read_password, write_process_config
from deploy.local.ports import check_ports
from deploy.spec.listeners import PortTaken
from deploy.spec.plan import ClusterPlan
from manage.cli import StartupError, read_credentials
from node import server as node
from node.config.config import Config, ConfigError, SetError, StartError
from node.config.key_file import load_keyring
from node.config.parameter_kinds import Memory, MemoryOrAuto, MemoryOrPercent
from node.config.redis_conf import EVERY_PARAMETER
from router import server as router

KEY = "0f" * 32
EDITORS = {
    "bom": lambda text: text.encode("utf-8-sig"),
    "windows": lambda text: text.replace("\n", "\r\n").encode(),
    "no last line end": lambda text: text.rstrip().encode(),
}
CREDENTIALS = "[default]\naws_access_key_id = KEY\naws_secret_access_key = se/cr+et\n"
FILES = {
    "up --auth": ("sésame\n", lambda path: read_password(path.parent)),
    "--password-file": ("sésame\n", lambda path: password_file(str(path))),
    "pod --password-file": ("sésame\n", pod._read),
    "key file": (f"# clé\n{KEY}\n", lambda path: str(load_keyring("gossip-key-file", str(path)))),
    "manage --credentials": (CREDENTIALS, read_credentials),
}


@pytest.mark.parametrize("editor", EDITORS)
@pytest.mark.parametrize("kind", FILES)
def test_a_file_reads_alike_from_every_editor(tmp_path, kind, editor):
    text, read = FILES[kind]
    path = tmp_path / "password"
    path.write_text(text)
    plain = read(path)
    path.write_bytes(EDITORS[editor](text))
    assert read(path) == plain


@pytest.mark.parametrize("content", ["sésame".encode("latin-1"), "secret".encode("utf-16"), b"abc\0def"])
def test_a_password_that_is_no_text_is_refused_by_name(tmp_path, content):
    (tmp_path / "password").write_bytes(content)
    with pytest.raises(OSError, match=r"not .*text.*password"):
        read_password(tmp_path)


def test_a_password_that_was_typed_later_reaches_the_processes(tmp_path):
    file = write_process_config(tmp_path / "node-7000", "old")
    file.write_text(f"{file.read_text()}hz 7\n")
    os.utime(file, (0, 0))
    (tmp_path / "password").write_text("new")
    config = Config.load(write_process_config(tmp_path / "node-7000", "new"))
    assert (config.text("requirepass"), config.text("masterauth"), config.integer("hz")) == ("new", "new", 7)


@pytest.mark.parametrize("indent", ["", "  "])
def test_credentials_may_have_comments_and_blanks_around_them(tmp_path, indent):
    path = tmp_path / "credentials"
    path.write_text(
        f"# ours\n[default] # first\naws_access_key_id = KEY  \n{indent}aws_secret_access_key=se#c r;et\n"
    )
    assert read_credentials(path) == {"KEY": "se#c r;et"}


@pytest.mark.parametrize(
    "text",
    [CREDENTIALS.replace("se/cr+et", each) for each in ("", '"hush"', "hush # mine", "“hush”")]
    + ["aws_secret_access_key = hush\n", "[default]\nhush\n"],
)
def test_credentials_that_nobody_could_sign_with_are_refused_unquoted(tmp_path, text):
    (tmp_path / "credentials").write_text(text)
    with pytest.raises(StartupError, match="write ") as refusal:
        read_credentials(tmp_path / "credentials")
    assert "hush" not in str(refusal.value)


@pytest.mark.parametrize(
    ("typed", "advice"),
    [("1.5gb", "write 1536mb"), ("2Gi", "write 2gb"), ("512 MiB", "write 512mb"), ("1.5g", "write 1500m"),
     ("0.7GB", "write 716mb"), ("1tb", "write 1024gb"), ("1,5gb", "such as 1536mb")],
)  # fmt: skip
def test_a_size_is_refused_with_an_example(typed, advice):
    sizes = [
        each for each in EVERY_PARAMETER if isinstance(each.kind, Memory | MemoryOrAuto | MemoryOrPercent)
    ]
    for parameter in sizes:
        with pytest.raises(ConfigError, match=advice):
            Config.load(None, [f"{parameter.name}={typed}"])
    with pytest.raises(SetError) as refusal:
        Config().set_many([("maxmemory", typed)])
    assert refusal.value.reason == "argument must be a memory value"  # as Redis


class Made(Exception):
    """Carries the configuration out of a command, just before its process would be built."""


def stop_with(config, *_):
    raise Made(config)


def config_of(command, words):
    if command == "node":
        return node.load_config(node.build_parser().parse_args(words))
    with pytest.raises(Made) as made:
        pod.main([command[4:], *words]) if "pod" in command else router.make_router(
            router.build_parser().parse_args(words)
        )
    return made.value.args[0]


@pytest.mark.parametrize("command", ["node", "router", "pod node", "pod router"])
def test_only_given_options_override_the_file(tmp_path, monkeypatch, command):
    monkeypatch.setattr(router, "announced", stop_with)
    for name, stand_in in (("Node", stop_with), ("log_to_stderr", str), ("keep_pages", str)):
        monkeypatch.setattr(pod, name, stand_in)
    in_file = {"port": "7100", "bind": "127.0.0.2", "dir": "there", "join": "one:1 two:2"}
    given = {"port": "7200", "dir": "here"} | ({} if "pod" in command else {"bind": "::1", "join": "three:3"})
    (tmp_path / "conf").write_text(
        "cluster-enabled yes\n" + "".join(f"{n} {v}\n" for n, v in in_file.items())
    )
    words = ["--config", str(tmp_path / "conf"), *(["--nodes", "nodes:7000"] if "pod" in command else [])]
    assert in_file.items() <= config_of(command, words).shown().items()
    for name, value in given.items():
        assert (in_file | {name: value}).items() <= config_of(
            command, [*words, f"--{name}={value}"]
        ).shown().items()


def test_the_log_level_option_overrides_the_file(tmp_path):
    (tmp_path / "conf").write_text("loglevel warning\n")
    words = ["--config", str(tmp_path / "conf")]
    assert config_of("node", words).text("loglevel") == "warning"
    assert config_of("node", [*words, "--log-level", "debug"]).text("loglevel") == "debug"


def test_a_stand_alone_node_refuses_join():
    with pytest.raises(StartError, match="join needs cluster-enabled yes"):
        config_of("node", ["--set", "join=one:1"])


def test_an_address_that_this_machine_lacks_is_not_called_a_taken_port(tmp_path):
    plan = ClusterPlan(1, 0, 7000, 0, tmp_path, host="198.51.100.1")  # only bound, never connected to
    with pytest.raises(PortTaken, match=r"does not have 198\.51\.100\.2\. .*grapevine apply"):
        trio.run(check_ports, plan)
