"""Members of releases that are not consecutive stay out of one cluster."""

import pytest

from gossip.releases import are_too_far_apart
from gossip.state import StateError
from tests.gossip.village import village
from tests.support.waiting import until


@pytest.mark.parametrize(
    ("one", "other", "is_too_far"),
    [
        ("0.13.0", "0.13.4", False),
        ("0.13.0", "0.12.9", False),
        ("0.9.0", "0.10.0", False),
        ("0.13.0", "1.0.0rc1", False),
        ("0.13.0", "", False),
        ("0.13.0", "nightly", False),
        ("0.13.0", "0.11.7", True),
        ("0.13.0", "0.1.3", True),
        ("0.13.0", "1.1.0", True),
        ("0.13.0", "2.0.0", True),
    ],
)
def test_only_consecutive_releases_are_near(one, other, is_too_far):
    assert are_too_far_apart(one, other) == are_too_far_apart(other, one) == is_too_far


async def start_cluster(members, *versions):
    for number, version in enumerate(versions):
        await members.start(f"m{number}", join="m0" if number else None, software=version)
    services = members.services.values()
    await until(lambda: all(len(each.topology.members) == len(versions) for each in services))


@pytest.mark.parametrize(
    ("running", "joining"), [(["0.11.0"], "0.13.0"), (["0.13.0"], "0.11.0"), (["0.12.0", "0.11.0"], "0.13.0")]
)
async def test_a_far_release_cannot_join(tmp_path, running, joining):
    async with village(tmp_path) as members:
        await start_cluster(members, *running)
        new = await members.start("new", join="m0", software=joining)

        await until(lambda: new.join_error is not None)
        assert all(each in new.join_error for each in ("0.11.0", "0.13.0", "one release at a time"))
        assert len(members.services["m0"].topology.members) == len(running)


async def test_a_member_restarts_only_with_the_next_release(tmp_path):
    async with village(tmp_path) as members:
        await start_cluster(members, "0.11.0", "0.11.0")
        await members.stop("m1")

        with pytest.raises(StateError, match=r"runs Grapevine 0\.11\.0.*one release at a time"):
            await members.start("m1", software="0.13.0")

        await members.start("m1", software="0.12.0")
        seen = members.services["m0"]
        await until(lambda: {each.version for each in seen.topology.members.values()} == {"0.11.0", "0.12.0"})


async def test_after_a_full_stop_any_release_starts(tmp_path):
    async with village(tmp_path) as members:
        await start_cluster(members, "0.9.0", "0.9.0", "0.9.0")
        names = list(members.services)
        for name in names:
            await members.stop(name)

        services = [await members.start(name, software="0.13.0") for name in names]
        seen = services[0]
        await until(lambda: {each.version for each in seen.topology.members.values()} == {"0.13.0"})
