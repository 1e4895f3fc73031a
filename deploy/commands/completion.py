"""`grapevine completion bash|zsh`: generates a completion script from the argument parsers."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

import shtab

from chaos.cli import build_parser as chaos_parser
from deploy.commands.main import build_parser
from deploy.kubernetes.pod import parser as pod_parser
from node.config.redis_conf import EFFECTIVE_PARAMETERS
from node.server import build_parser as node_parser
from router.server import build_parser as router_parser

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


PLACES: Final = {
    "--dir": shtab.DIRECTORY,
    **dict.fromkeys(("--config", "--cacert", "--cert", "--key"), shtab.FILE),
}
SETTING: Final = {"bash": "_grapevine_setting", "zsh": "_grapevine_setting"}
FUNCTIONS: Final = {
    "bash": """_grapevine_setting() {
  compopt -o nospace 2>/dev/null
  compgen -S = -W "%s" -- "$1"
}""",
    "zsh": """_grapevine_setting() {
  compadd -S = -- %s
}""",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        'Run eval "$(grapevine completion bash)", or add that line to ~/.bashrc (with zsh: ~/.zshrc).'
    )
    parser.add_argument("shell", choices=("bash", "zsh"))


def run(options: argparse.Namespace, _screen: Screen) -> int:
    print(completion(options.shell))
    return 0


def completion(shell: str) -> str:
    """The script for `bash` or `zsh`, to be read by the shell."""
    parser = build_parser()
    commands = next(_subcommands(parser))
    makers = {"node": node_parser, "router": router_parser, "pod": pod_parser, "chaos": chaos_parser}
    for name, make in makers.items():
        commands.choices[name] = make()
    _mark(parser)
    names = " ".join(parameter.name for parameter in EFFECTIVE_PARAMETERS)
    functions = {each: text % names for each, text in FUNCTIONS.items()}
    return str(shtab.complete(parser, shell, preamble=functions))  # type: ignore[arg-type]


def _subcommands(
    parser: argparse.ArgumentParser,
) -> Iterator[argparse._SubParsersAction[argparse.ArgumentParser]]:
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            yield action


def _mark(parser: argparse.ArgumentParser) -> None:
    """Marks the options whose values are paths or parameter names, so that the shell completes them."""
    for action in parser._actions:
        for option in action.option_strings:
            if option in PLACES:
                action.complete = PLACES[option]  # type: ignore[attr-defined]
            elif option == "--set":
                action.complete = SETTING  # type: ignore[attr-defined]
    for commands in _subcommands(parser):
        for other in commands.choices.values():
            _mark(other)
