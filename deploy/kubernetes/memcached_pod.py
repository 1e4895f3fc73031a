"""A memcached node that follows its ConfigMap, because a restart would empty it.

Its command is `grapevine node`, which the image of any release has. GRAPEVINE_POD selects this module.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from functools import partial

import trio

from deploy.kubernetes.live_parameters import LiveParameters, PodPart, Wanted
from deploy.kubernetes.stated_config import CONFIG_KEY, StatedConfig, mounted_directory, restated
from node.config.config import Config
from node.server import Node, build_parser, serve
from node.server import main as node_main


def main(argv: Sequence[str]) -> int:
    """As `grapevine node`."""
    return node_main(argv, partial(_serve_and_follow, argv))


async def _serve_and_follow(argv: Sequence[str], node: Node) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_follow, argv, node.config)
        await serve(node)
        nursery.cancel_scope.cancel("the process has ended")


async def _follow(argv: Sequence[str], config: Config) -> None:
    if (directory := mounted_directory(config)) is None:
        return
    stated = StatedConfig(None, "", directory)  # these pods have no account

    def load(arguments: Sequence[str], lines: Sequence[str] | None) -> Wanted:
        settings = build_parser().parse_args(arguments).set
        return Wanted.of(Config.load(config.file, settings, lines=lines, is_memcached=True), None)

    async def read() -> Wanted | None:
        data = await stated.read()
        if data is None or CONFIG_KEY not in data:
            return None
        return load(restated(argv, os.environ, data), data[CONFIG_KEY].split("\n"))

    live = LiveParameters(config, load(argv, None), (), dict, PodPart(), lambda _reason, _text: None)
    await live.run(read, lambda: 1)
