"""`grapevine apply`: makes machines match one file."""

from __future__ import annotations

import argparse
import json
import os
from pathlib import Path
from typing import TYPE_CHECKING

from deploy.apply.cluster_file import directory_of
from deploy.apply.conversion import convert, is_of_setup
from deploy.apply.facts import GOSSIP_KEY, PASSWORD
from deploy.apply.fetch import current_copy, fetch
from deploy.apply.planner import Plan
from deploy.apply.rotation import Rotation
from deploy.apply.run import Apply, ApplyOptions
from deploy.commands.common_options import CLUSTER_FILE, BadOptions
from deploy.commands.follow import PASSWORD_VARIABLE
from deploy.commands.plain_screen import FAILURES, PlainScreen
from deploy.commands.status import status
from deploy.commands.target import enter_file

if TYPE_CHECKING:
    from deploy.commands.screen import Screen


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Compares the file with the hosts, prints the steps between them, asks, and takes them over your ssh."
        " It creates, changes and upgrades a cluster while clients keep working. You can interrupt and repeat"
        " it. See docs/operate/several-machines.md."
    )

    parser.add_argument(
        "cluster_file", type=Path, nargs="?", default=CLUSTER_FILE, metavar="FILE",
        help="the TOML file; the directory of the same name gets the secrets (default: %(default)s)",
    )  # fmt: skip

    parser.add_argument("--switch", action="store_true", help="also move the writes from the file's source")
    parser.add_argument("--renew", action="store_true", help="renew the generated certificates and their CA")
    parser.add_argument(
        "--reset", action="store_true", help="undo the settings and ACL commands that override the file"
    )

    secrets = parser.add_mutually_exclusive_group()
    secrets.add_argument(
        "--rotate", choices=(PASSWORD, GOSSIP_KEY),
        help="replace the gossip key, or add a new password beside the old one",
    )  # fmt: skip
    secrets.add_argument("--retire-password", action="store_true", help="end the old password of --rotate")

    parser.add_argument(
        "--fetch", action="store_true",
        help="only get the file, the directory and the wheel that were last applied, from the hosts",
    )  # fmt: skip
    parser.add_argument(
        "--dry-run", action="store_true",
        help="print the plan, and change nothing. Exits with 3 if the plan has steps",
    )  # fmt: skip
    parser.add_argument("--json", action="store_true", help="with --dry-run: print the plan as JSON")


def run(options: argparse.Namespace, screen: Screen) -> int:
    path = options.cluster_file
    if options.json and (options.fetch or not options.dry_run):
        raise BadOptions("--json prints a plan: give it with --dry-run, and without --fetch", 2)
    changes = (options.switch, options.renew, options.reset, options.rotate, options.retire_password)
    if options.fetch and any(changes):
        raise BadOptions("--fetch changes no host: run it first, and then the rest", 2)

    if not path.exists() and not options.json:
        return _convert(path, screen, dry_run=options.dry_run)
    if options.fetch:
        fetch(path, screen, dry_run=options.dry_run)
        return 0

    wanted = ApplyOptions(
        options.dry_run, options.switch, options.renew, os.environ.get(PASSWORD_VARIABLE, ""),
        reset=options.reset, rotation=Rotation(options.rotate or "", options.retire_password),
    )  # fmt: skip
    if options.json:
        return _print_plan(path, wanted)
    with current_copy(path, screen, dry_run=options.dry_run) as (file, hosts):
        failure = Apply(file, hosts, wanted, screen).run()
    if failure or options.dry_run:
        return failure

    status(enter_file(path), screen, as_json=False)  # a file may ask for a cluster that status finds frail
    return 0


class _Transcript(PlainScreen):
    """Keeps what a dry run says, so that standard output has only the JSON."""

    def __init__(self) -> None:
        super().__init__()
        self.notes: list[str] = []
        self.warnings: list[str] = []

    def progress(self, text: str, part: float | None = None) -> None:
        """A document has no progress."""

    def note(self, text: str) -> None:
        self.notes.append(text)

    def warn(self, text: str) -> None:
        self.warnings.append(text)


def _print_plan(path: Path, wanted: ApplyOptions) -> int:
    said = _Transcript()
    try:
        with current_copy(path, said, dry_run=True) as (file, hosts):
            dry_run = Apply(file, hosts, wanted, said)
            exit_status = dry_run.run()
            plan = dry_run.proposed
    except FAILURES as error:
        exit_status = 1
        plan = Plan(refusals=str(error).removesuffix("\nnothing was changed").splitlines())

    numbered = {f"{number}. {step}" for number, step in enumerate(plan.steps, start=1)}
    document = {
        "matches": exit_status == 0,
        "steps": list(map(str, plan.steps)),
        "refusals": plan.refusals,
        "warnings": said.warnings,
        "notes": [each for each in said.notes if each not in numbered],
    }
    print(json.dumps(document, indent=1))
    return exit_status


def _convert(path: Path, screen: Screen, *, dry_run: bool) -> int:
    directory = directory_of(path)
    if not is_of_setup(directory):
        raise BadOptions(f"{path} does not exist: docs/operate/several-machines.md has one to start from")
    if dry_run:
        screen.note(f"would write {path} from the options that grapevine setup has kept in {directory}")
        return 0

    convert(path)
    screen.note(f"wrote {path} from {directory}, and changed no host. Check its wheel, and run this again")
    return 0
