"""A deletion removes every matching key and no other, whatever the cluster does meanwhile."""

from itertools import combinations_with_replacement, count
from random import Random

import pytest
import trio

from client.errors import Failed
from client.login import Login, acting_as
from client.ports import free_port
from client.resp import ErrorReply
from client.topology import Address
from deploy.operations import pattern_deletion
from deploy.operations.pattern_deletion import SAMPLE_TRIES_MAX, SAMPLES_MAX, PatternDeletion, glob_of
from node.engine.memory.glob import matches
from tests.deploy.changing_cluster import ChangingCluster, slot
from tests.node.follow.clusters import start_ours
from tests.support.in_process import HANG_UP, call, pipeline, start_node, start_scripted

OLD = {f"old:{number}" for number in range(8)} | {f"old:{{tag}}{number}" for number in range(3)}
KEPT = {"kept:1", "kept:2", "kept:{tag}"}
FAULTS = (
    "failover",
    "key by key",
    *(
        pytest.param(each, marks=pytest.mark.extended)
        for each in ("restart", "move", "move and return", "error", "hang up")
    ),
)


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch):
    monkeypatch.setattr(pattern_deletion, "RETRY_S", 0.001)


class Watched(PatternDeletion):
    def __init__(self, glob=b"old:*", database=0, kind=b""):
        self.reports = []
        super().__init__(glob, database, lambda *report: self.reports.append(report), kind)


def requests(member, name):
    return [line for line in member.requests if line.startswith(name)]


@pytest.mark.parametrize("fault", FAULTS)
async def test_no_matching_key_survives_a_fault_at_any_step(nursery, fault):
    cluster = ChangingCluster(())
    cluster.add()
    seed = await cluster.start(nursery)
    addresses = [each.address for each in cluster.members]
    for step in count():
        fresh = ChangingCluster(OLD | KEPT)
        fresh.add(follows=fresh.members[step % 2].id)
        for member, new, address in zip(cluster.members, fresh.members, addresses, strict=True):
            vars(member).update(vars(new), address=address)
        cluster.moving, steps = {}, count()
        cluster.before = disturbance(cluster, fault, step, steps)
        await Watched().delete(seed)
        assert cluster.keys() == KEPT, step
        if next(steps) <= step:
            break
    assert step > 15


def disturbance(cluster, fault, step, steps):
    """Injects the fault before that one of the requests that read or delete keys."""
    chance, victim, other = Random(step), cluster.members[step % 2], cluster.members[1 - step % 2]
    block, tag = chance.choice(sorted(victim.blocks)), slot("{tag}")
    source = cluster.owner(tag)
    if fault == "key by key" and step % 3:  # otherwise the move begins during the deletion
        cluster.moving[tag] = source, victim if source is other else other

    def before(_member, words):
        late = next(steps) - step if words[0] in ("SCAN", "UNLINK") else -1
        match fault, late:
            case "restart", 0:
                cluster.fail_over(victim, victim)
            case "failover", 0:
                cluster.fail_over(victim, cluster.members[2])
            case "move" | "move and return", 0:
                cluster.move_block(block, other)
            case "move and return", 5:
                cluster.move_block(block, victim)
            case "key by key", 0:
                cluster.moving[tag] = source, victim if source is other else other
                for key in sorted(OLD | KEPT):
                    if slot(key) == tag:
                        cluster.move_key(key)
            case "error", 0:
                return ErrorReply(
                    chance.choice(["CLUSTERDOWN The cluster is down", f"MOVED 1 {other.address}"])
                )
            case "hang up", 0:
                return HANG_UP
        return None

    return before


async def test_a_calm_cluster_is_swept_once_with_one_audit_line(nursery):
    cluster, deletion = ChangingCluster(OLD | KEPT), Watched()
    first, second = cluster.members
    bystanders = [cluster.add(), cluster.add(is_dead=True), cluster.add(follows=first.id)]
    cluster.add(follows=first.id, is_dead=True)
    seed = await cluster.start(nursery)
    assert (deletion.matches, deletion.refused, deletion.outcome()) == (0, 0, "deleted 0 keys")
    for run in (deletion.count, deletion.count, deletion.delete):
        deletion.reports.clear()
        await run(seed)
        parts = [part for _, part in deletion.reports]
        assert (parts, 0 < parts[0] < 0.3, parts[-1]) == (sorted(parts), True, 1)
        assert deletion.matches == len(OLD)
    assert (deletion.outcome(), cluster.keys()) == ("deleted 11 keys", KEPT)
    assert (len(deletion.samples), set(map(bytes.decode, deletion.samples)) <= OLD) == (SAMPLES_MAX, True)
    assert [len(requests(each, "SCAN 0 ")) for each in (first, second)] == [3, 3]
    assert requests(first, "AUDITLOG") + requests(second, "AUDITLOG") == ["AUDITLOG DELETE-BY-PATTERN old:*"]
    assert (requests(first, "WAIT"), requests(second, "WAIT")) == (["WAIT 1 2000"], [])
    assert not any(requests(each, "ASKING") for each in (first, second))
    assert not any(requests(each, "SCAN") for each in bystanders)


@pytest.mark.parametrize(
    ("info", "sweeps"),
    [
        pytest.param(None, 1, id="the shard's own epoch"),
        pytest.param(ErrorReply("NOPERM no permissions to run the command"), 2, id="a user who may not ask"),
        pytest.param("cluster_state:ok", 2, id="a server that does not tell"),
    ],
)
async def test_a_move_between_other_shards_repeats_no_sweep(nursery, info, sweeps):
    cluster = ChangingCluster(OLD | KEPT)
    bystander, source = cluster.members
    target = cluster.add()
    seed = await cluster.start(nursery)

    def before(member, words):
        if member is bystander and words[0] == "SCAN" and not target.blocks:
            cluster.move_block(min(source.blocks), target)
        return info if words == ["CLUSTER", "INFO"] else None

    cluster.before = before
    await Watched().delete(seed)
    assert (cluster.keys(), len(requests(bystander, "SCAN 0 "))) == (KEPT, sweeps)
    if isinstance(info, ErrorReply):
        assert len(requests(bystander, "CLUSTER INFO")) <= 1, "each refusal is a line in the ACL log"


async def test_only_a_shard_that_has_changed_is_swept_again_and_counted_once(nursery):
    cluster, deletion = ChangingCluster(OLD | KEPT), Watched()
    first, second = cluster.members
    replica = cluster.add(follows=first.id)
    seed = await cluster.start(nursery)

    def before(member, words):
        if member is first and words[0] == "SCAN" and len(requests(first, "SCAN")) == 4:
            cluster.fail_over(first, replica)

    cluster.before = before
    await deletion.count(seed)
    assert deletion.matches == len(OLD)
    assert any(text.startswith("waiting: ") for text, _ in deletion.reports)
    second.requests.clear()

    def restart(member, words):
        if member is replica and words[0] == "UNLINK" and replica.epoch == 2:
            cluster.fail_over(replica, replica)

    cluster.before = restart
    await deletion.delete(seed)  # the seed itself is dead by now
    assert (cluster.keys(), len(requests(second, "SCAN 0 "))) == (KEPT, 1)


@pytest.mark.parametrize("old_ones", [0, 1, 2])
async def test_the_audit_line_goes_to_a_member_that_knows_the_command(nursery, old_ones):
    cluster = ChangingCluster(OLD)
    seed, lines = await cluster.start(nursery), count()
    unknown = ErrorReply("ERR unknown command 'AUDITLOG'")
    cluster.before = lambda _, words: unknown if words[0] == "AUDITLOG" and next(lines) < old_ones else None
    await Watched().delete(seed)
    assert (cluster.keys(), next(lines)) == (set(), min(2, old_ones + 1))


@pytest.mark.parametrize("command", ["AUDITLOG", "SCAN", "UNLINK", "CLUSTER"])
@pytest.mark.parametrize("error", ["NOPERM no permission to run the command", "ERR no", "MISCONF disk"])
async def test_a_refusal_ends_the_deletion_at_once(nursery, command, error):
    cluster = ChangingCluster(OLD)
    seed = await cluster.start(nursery)
    cluster.before = lambda _, words: ErrorReply(error) if words[0] == command else None
    with pytest.raises(Failed, match=f"^127.0.0.1:[0-9]+ answers: {error}$"):
        await Watched().delete(seed)
    assert cluster.keys() == OLD


@pytest.mark.parametrize("trouble", ["no slots", "slots missing", "replica with slots", "unlisted", "silent"])
async def test_it_gives_up_on_a_cluster_that_stays_broken(nursery, monkeypatch, trouble):
    monkeypatch.setattr(pattern_deletion, "PATIENCE_S", 0.02)
    cluster = ChangingCluster(OLD)
    first, second = cluster.members
    seed = await cluster.start(nursery)
    wrong = {
        "no slots": ("CLUSTER", f"{second.id} {second.address}@1 myself,master - 0 0 1 connected"),
        "slots missing": ("CLUSTER", f"{second.id} {second.address}@1 myself,master - 0 0 1 connected 9000"),
        "replica with slots": ("HELLO", {"mode": "cluster", "role": "replica"}),
        "unlisted": ("CLUSTER", f"{first.id} {first.address}@1 master - 0 0 1 connected 0-16383"),
        "silent": ("HELLO", HANG_UP),
    }
    name, reply = wrong[trouble]
    if trouble == "slots missing":  # its own view is whole, so only the seed's shows the difference
        reply += f"\n{first.id} {first.address}@1 master - 0 0 1 connected 0-16383"
    cluster.before = lambda member, words: reply if member is second and words[0] == name else None
    with pytest.raises(Failed, match=r"^no progress for 0 s: "):
        await Watched().delete(seed)
    assert cluster.keys() == OLD


async def test_progress_renews_the_patience(nursery, monkeypatch):
    monkeypatch.setattr(pattern_deletion, "PATIENCE_S", 10)
    now_s = 0
    monkeypatch.setattr(trio, "current_time", lambda: now_s)
    cluster = ChangingCluster(key for key in OLD if slot(key) < 8192)
    first = cluster.members[0]
    seed = await cluster.start(nursery)

    def before(member, words):
        nonlocal now_s
        if member is first and words[0] == "SCAN" and words[1] != "0":  # each attempt deletes one slot's keys
            now_s += 11
            return HANG_UP
        return None

    cluster.before = before
    await Watched().delete(seed)
    assert (cluster.keys(), now_s > 22) == (set(), True)


async def test_a_key_that_no_client_can_reach_does_not_keep_it_going(nursery):
    cluster = ChangingCluster(OLD)
    stray = next(key for key in map("old:x{}".format, count()) if slot(key) >= 8192)
    cluster.members[0].keys.add(stray)
    await Watched().delete(await cluster.start(nursery))
    assert cluster.keys() == {stray}


async def test_a_proxy_is_swept_again_if_its_primaries_have_changed(nursery):
    epoch, scans = 1, 0

    def answer(line):
        nonlocal epoch, scans
        match line.split():
            case ["HELLO"]:
                return {"mode": "standalone", "role": "master"}
            case ["CLUSTER", "NODES"]:
                return (
                    f"{'r' * 40} 127.0.0.1:1@1 myself,slave - 0 0 0 connected\n"
                    f"{'a' * 40} 127.0.0.1:2@1 master - 0 0 {epoch} connected 0-16383\n"
                    f"{'b' * 40} 127.0.0.1:3@1 slave {'a' * 40} 0 0 {scans} connected"
                )
            case ["SCAN", *_]:
                epoch, scans = 2, scans + 1
                return ["0", []]
        lines.append(line)
        return b"+OK\r\n"

    lines = []
    await Watched(database=3).delete(await start_scripted(nursery, answer))
    assert scans == 3  # before and after the failover, and once more for keys that moved meanwhile
    assert {"SELECT 3", "WAIT 1 2000"} <= set(lines)


async def test_a_seed_that_does_not_answer_is_an_error_at_once():
    with pytest.raises(Failed, match=r"127\.0\.0\.1"):
        await Watched().count(Address("127.0.0.1", free_port()))


@pytest.mark.parametrize(
    ("typed", "glob"), [(rb"a*", rb"a*"), (rb"\x2a\xff", b"\\*\\\xff"), (rb"\\x2a\*", rb"\\x2a\*")]
)
def test_an_escaped_byte_has_no_special_meaning(typed, glob):
    assert glob_of(typed) == glob


@pytest.mark.parametrize("negation", [b"", b"^"])
def test_escaped_bytes_bound_a_range(negation):
    for first, last in combinations_with_replacement(b"\x00-09\\]^\x7f\x80\xff", 2):
        glob = glob_of(b"[%b\\x%02x-\\x%02x]z" % (negation, first, last))
        found = [byte for byte in range(256) if matches(glob, b"%cz" % byte) != bool(negation)]
        assert found == list(range(first, last + 1))
    assert glob_of(rb"[a-\x63\x2d\]]\x41-b") == rb"[\a\b\c\-\]]\A-b"


# -- real nodes


async def test_only_keys_of_that_database_type_and_user_go(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr(pattern_deletion, "STEP_KEYS", 7)
    _, address = await start_node(nursery, tmp_path)
    fill = [f"SET {name}:{number} v" for name in ("mine", "other") for number in range(30)]
    user = "ACL SETUSER u on >word ~mine:* +@all"
    await pipeline(address, user, "SET {db1}:k v", "SELECT 2", *fill, "SADD mine:set 1")
    deletion = Watched(b"*", 2, b"string")
    with acting_as(Login("u", "word")):
        await deletion.count(address)
        assert (deletion.matches, len(deletion.samples)) == (60, SAMPLES_MAX)
        assert all(key.startswith(b"mine:") for key in deletion.samples)
        await deletion.delete(address)
    assert deletion.outcome() == "deleted 30 keys, and left 30 that this user may not delete"
    assert await pipeline(address, "DBSIZE", "SELECT 2", "DBSIZE", "EXISTS mine:set") == [1, b"OK", 31, 1]
    everything = Watched(b"*")  # a stand-alone node has no whole databases, so this name is not special
    await everything.delete(address)
    assert everything.outcome() == "deleted 1 key"


async def test_looking_for_samples_leaves_few_lines_in_the_acl_log(nursery):
    cluster, deletion = ChangingCluster(f"old:{{tag}}{number}" for number in range(80)), Watched()
    seed = await cluster.start(nursery)
    cluster.before = lambda _, words: ErrorReply("NOPERM for this key") if words[0] == "TYPE" else None
    await deletion.count(seed)
    assert (deletion.samples, len(requests(cluster.owner(slot("tag")), "TYPE"))) == ([], SAMPLE_TRIES_MAX)


async def test_the_figures_of_stand_alone_nodes_add_up_and_a_replica_is_refused(nursery, tmp_path):
    addresses, deletion = [(await start_node(nursery, tmp_path))[1] for _ in range(2)], Watched()
    for run in (deletion.count, deletion.delete):
        for address in addresses:
            await call(address, "SET old:1 v")
            await run(address)
    assert (deletion.matches, deletion.deleted) == (2, 2)
    await call(addresses[0], f"REPLICAOF 127.0.0.1 {addresses[1].port}")
    with pytest.raises(Failed, match="is a replica"):
        await Watched().delete(addresses[0])


@pytest.mark.parametrize(
    ("glob", "database", "left"), [(b"*", 0, [0, 1, 1]), (b"*", 1, [1, 0, 1]), (b"{db2}*", 0, [1, 1, 1])]
)
async def test_a_whole_database_is_apart_from_database_0(nursery, tmp_path, glob, database, left):
    ours = await start_ours(nursery, tmp_path, 1)
    selections = ("SELECT 0", "CLIENT PREFIX {db1}:", "CLIENT PREFIX {db2}:")
    for each in selections:
        await pipeline(ours.address, each, "SET k v")
    await Watched(glob, database).delete(ours.address)
    assert [(await pipeline(ours.address, each, "EXISTS k"))[-1] for each in selections] == left


async def test_a_database_that_does_not_exist_is_refused(nursery, tmp_path):
    ours = await start_ours(nursery, tmp_path, 1)
    with pytest.raises(Failed, match="only 16 databases"):
        await Watched(b"*", 99).count(ours.address)
