"""A change of several users is completed, or changes nothing."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import MagicMock

import pytest
import trio

from deploy.local.user_edits import UserVotes
from deploy.spec.facts import AclFile
from deploy.spec.plan import ClusterPlan
from deploy.spec.settings import SharedSettings
from deploy.spec.users import find_user_edits
from gossip.register import ChangeRefused, NoMajority
from node.acl.rules import RuleError
from node.acl.user_lines import read_aclfile
from node.acl.users_record import read_users_record
from tests.node.acl.parts import Member, valid_passwords
from tests.support.specs import facts_of

NAMES = ("added", "edited", "overridden")
BEFORE, LOADED = ["c", "a", "ac"], ["", "b", "a"]


class Loader(Member):
    """Has an aclfile to load. It loses its majority when `votes_left` reaches 0."""

    votes_left, outcome = -1, "refused"

    def __init__(self, folder):
        self.file = folder / "acl"
        self.file.write_text("user edited on >a\nuser overridden on >a\n")
        self.plan = ClusterPlan(1, 1, 7000, 6379, folder, settings=SharedSettings((f"aclfile={self.file}",)))
        UserVotes(folder, self.find_edits(None)).finish()
        super().__init__(*self.plan.settings, members="a")
        self.node.users.siblings = SimpleNamespace(directory=folder)
        self.has_failed = trio.Event()

        self.decide(added="on >c", overridden="on >a >c")
        self.users.apply_register()
        self.file.write_text("user edited on >b\nuser overridden on >a\n")

    def find_edits(self, known):
        aclfiles = {str(self.file): AclFile(str(self.file), tuple(read_aclfile(self.file)))}
        facts = replace(
            facts_of(known), aclfiles=aclfiles, users_record=read_users_record(self.plan.directory)
        )
        return find_user_edits(facts, self.plan, "", SharedSettings(), SharedSettings())

    async def propose(self, register, change):
        if self.votes_left or self.outcome == "passed":
            await super().propose(register, change)
        if not self.votes_left:
            self.has_failed.set()
            raise NoMajority(register, MagicMock(), (), {}, unknown=self.outcome != "refused")
        self.votes_left -= 1

    def decided_version(self, _register):
        return 1

    async def heal(self, **meanwhile):
        await self.has_failed.wait()
        self.decide(**meanwhile)
        self.votes_left = -1

    def passwords(self):
        return [valid_passwords(self.node, name) for name in NAMES]

    def edits_at_start(self):
        return self.find_edits(self.plan).names


@pytest.fixture
async def member(tmp_path, autojump_clock):
    return Loader(tmp_path)


@pytest.mark.parametrize("is_load", [True, False])
@pytest.mark.parametrize("loss", [(0, "unknown"), (0, "passed"), (1, "refused"), (2, "passed")])
async def test_a_change_that_may_have_begun_is_completed(member, nursery, loss, is_load):
    member.votes_left, member.outcome = loss
    nursery.start_soon(member.heal)
    if is_load:
        await member.users.load()
        assert (member.passwords(), member.edits_at_start()) == (LOADED, set())
    else:
        assert await member.users.delete([*NAMES, "none"]) == 3
        assert member.passwords() == ["", "", ""]
    assert member.has_failed.is_set()


async def test_a_load_without_a_majority_changes_nothing_now_or_at_the_next_start(member):
    member.votes_left = 0
    with pytest.raises(NoMajority):
        await member.users.load()
    assert (member.passwords(), member.edits_at_start()) == (BEFORE, {"edited"})


async def test_rules_that_no_register_holds_are_refused_before_the_first_vote(member):
    member.file.write_text(f"user large db=1 ~{'%' * 400_000}\n")  # the register has each as %25
    with pytest.raises(ChangeRefused, match="shorten"):
        await member.users.load()
    assert member.passwords() == BEFORE


async def test_half_a_load_is_not_saved_and_the_next_start_would_finish_it(member, nursery):
    member.votes_left = 1
    nursery.start_soon(member.users.load)
    await member.has_failed.wait()

    with pytest.raises(RuleError, match="still waits"):
        member.node.users.save()
    with pytest.raises(ChangeRefused, match="still waits"):
        await member.users.load()
    assert member.edits_at_start() == set(NAMES)


async def test_a_late_load_does_not_undo_a_newer_revocation(member, nursery):
    member.votes_left = 1
    nursery.start_soon(lambda: member.heal(edited=""))
    with pytest.raises(ChangeRefused, match="except to edited"):
        await member.users.load()
    assert (member.passwords(), member.edits_at_start()) == (["", "", "a"], set())


async def test_a_line_that_is_withdrawn_during_the_wait_admits_nobody(member, nursery):
    async def withdraw():
        await member.has_failed.wait()
        member.file.write_text("user overridden on >a\n")
        await member.heal()

    member.votes_left = 1
    nursery.start_soon(withdraw)
    with pytest.raises(ChangeRefused, match="except to edited"):
        await member.users.load()
    assert (member.passwords(), member.edits_at_start()) == (["", "a", "a"], {"edited"})


async def test_a_line_that_was_skipped_for_a_typo_elsewhere_is_applied_at_the_next_start(member, nursery):
    lines = member.file.read_text()

    async def mistype():
        await member.has_failed.wait()
        member.file.write_text(f"{lines}usr other on\n")
        await member.heal()

    member.votes_left = 1
    nursery.start_soon(mistype)
    with pytest.raises(ChangeRefused, match="except to edited, overridden"):
        await member.users.load()

    member.file.write_text(lines)
    assert (member.passwords(), member.edits_at_start()) == (["", "a", "ac"], {"edited", "overridden"})
