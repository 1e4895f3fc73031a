"""A valid command line for each command that has a target."""

from deploy.commands.main import build_parser
from node.config.argument_parser import command_parsers

WITHOUT_TARGET = {"up", "apply", "setup", "completion", "node", "router", "pod", "manage", "chaos", "bench"}
PARSER = build_parser()
NAMES = [name for name, _ in command_parsers(PARSER) if name not in WITHOUT_TARGET]
ARGUMENTS = {
    "config set": "hz 5", "config get": "hz", "config reset": "hz", "namespace set": "a --prefix a:",
    "namespace delete": "a", "database spread": "1", "database whole": "1", "drain": "127.0.0.9",
    "remove": "127.0.0.9", "delete": "--match *", "disconnect": "--client-user app", "backup": "a.rdb",
    "backups": "--copy a --to b", "restore": "a.rdb", "follow": "--promote", "scale": "--shards 2",
}  # fmt: skip


def words_of(name, more=""):
    return f"{name} {ARGUMENTS.get(name, '')} {more}".split()
