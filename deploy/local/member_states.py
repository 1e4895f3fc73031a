"""What the state files of a local cluster's processes say, before those start."""

from collections.abc import Callable, Mapping, Sequence

from client.errors import Failed
from client.ports import BUS_OFFSET
from client.topology import is_loopback
from deploy.local.encryption_key import key_file_of
from deploy.spec.facts import Decided
from deploy.spec.plan import ClusterPlan, ProcessPlan
from gossip.follow_setting import FOLLOW_REGISTER, FollowSetting
from gossip.messages import Meta
from gossip.saved_state import SavedState
from gossip.settings_register import SETTINGS_REGISTER, Settings
from gossip.state import STATE_FILE, StateError, decode_state
from gossip.topology import SLOTS_REGISTER, USER_PREFIX, ranges_from_data
from gossip.votes import Plain, Value, VoterSet
from node.acl.user_lists import all_users
from node.config.config import ConfigError
from node.config.key_file import load_keyring
from node.persistence.file_keys import FileKeys


def read_state(plan: ClusterPlan, process: ProcessPlan, key_file: str = "") -> SavedState | None:
    """None if the process has no state file. Raises Failed if that is unreadable.

    Args:
        key_file: in place of the plan's.
    """
    state_file = plan.process_directory(process) / STATE_FILE
    if not state_file.exists():
        return None
    try:
        content = state_file.read_bytes()
        if key_file := key_file or key_file_of(plan):
            content = FileKeys(load_keyring("encryption-key-file", key_file)).open(content)
        return SavedState.from_plain(decode_state(content, str(state_file)))
    except (OSError, ValueError, StateError, ConfigError) as error:
        raise Failed(f"cannot read {state_file}: {error}") from None


def state_shows(plan: ClusterPlan, process: ProcessPlan, holds: Callable[[SavedState], bool]) -> bool:
    """Whether something holds for a process's state file. False without one, True if it is unreadable."""
    try:
        state = read_state(plan, process)
        return state is not None and holds(state)
    except Failed, ValueError:
        return True  # the node reports a wrong key or a damaged file itself


def read_decided(plan: ClusterPlan, key_file: str) -> Decided:
    """What all state files say. The process reports one that is damaged."""
    states, registers = [], []
    is_incomplete = False
    for process in plan.processes():
        try:
            if (state := read_state(plan, process, key_file)) is not None:
                registers.append(registers_in(state))
                states.append(state)
        except Failed, ValueError:
            is_incomplete = True

    decided = list(map(decided_in, states))
    known = (Settings.from_data(each.get(SETTINGS_REGISTER)) for each in decided)
    settings = max([Settings(), *known], key=lambda each: each.revision)
    sources = (FollowSetting.from_data(each.get(FOLLOW_REGISTER)) for each in decided)
    oldest_first = sorted(
        (each for found in registers for each in found.items()), key=lambda each: each[1].version
    )
    return Decided(
        settings=settings.values(),
        revision=settings.revision,
        users=_users_in(dict(oldest_first)),
        users_by_member=tuple(map(_users_in, registers)),
        is_incomplete=is_incomplete,
        guards_source=any(each.mode == "following" and each.sealed_password for each in sources),
        has_outside_members=is_incomplete or bool(_outsiders(plan, states)),
    )


def _users_in(registers: Mapping[str, Value]) -> dict[str, str]:
    """The rules by name; '' for a deleted user."""
    users = (each for each in registers.items() if each[0].startswith(USER_PREFIX))
    return all_users({name.removeprefix(USER_PREFIX): str(value.data or "") for name, value in users})


def has_remote_members(plan: ClusterPlan) -> bool:
    """Whether the state files list such a member at another address than the loopback."""
    try:
        return not all(is_loopback(each.host) for each in _outsiders(plan, _states_of(plan)))
    except Failed:  # the node reports it, and meanwhile no port must open
        return False


def _outsiders(plan: ClusterPlan, states: Sequence[SavedState]) -> list[Meta]:
    """The members that the launcher does not start. One that is down counts, because it may return."""
    # A process that has lost its directory leaves an old id at its address.
    own = {each for state in states for each in (state.member_id, state.address)}
    hosts = {state.address[0] for state in states if state.address}
    own |= {(host, each.port + BUS_OFFSET) for host in hosts for each in plan.processes()}
    listed = (each for state in states for each in (*state.members, *state.former) if each.status != "left")
    return [each.meta for each in listed if own.isdisjoint((each.member, each.meta.bus_address))]


def has_lost_members(plan: ClusterPlan) -> bool:
    """Whether the cluster can never serve again: a shard or the voters' majority has lost its state files."""
    try:
        states = _states_of(plan)
    except Failed:  # the node reports it
        return False
    if _outsiders(plan, states):
        return False

    ids = {each.member_id for each in states}
    shards = {each.shard_id for each in states} - {""}
    maps = [ranges_from_data(decided_in(each).get(SLOTS_REGISTER)) for each in states]
    voter_sets = [voter_set_in(each) for each in states if each.members or each.shard_id]

    # A state file may be behind, so one hopeful view is enough.
    lack_shard = [any(shard not in shards | ids for *_, shard in ranges) for ranges in maps if ranges]
    lack_majority = [not each.has_quorum(ids) for each in voter_sets if each is not None]
    return not shards or any(verdicts and all(verdicts) for verdicts in (lack_shard, lack_majority))


def _states_of(plan: ClusterPlan) -> list[SavedState]:
    """Raises Failed."""
    return list(filter(None, (read_state(plan, each) for each in plan.processes())))


def voter_set_in(state: SavedState) -> VoterSet | None:
    acceptor = (state.registers or {}).get("acceptor")
    return VoterSet.from_wire(acceptor.get("voter_set")) if isinstance(acceptor, Mapping) else None


def registers_in(state: SavedState) -> dict[str, Value]:
    decided = (state.registers or {}).get("decided")
    items = decided.items() if isinstance(decided, Mapping) else ()
    return {name: Value.from_wire(item) for name, item in items}


def decided_in(state: SavedState) -> dict[str, Plain]:
    """The values of the registers, by name."""
    return {name: value.data for name, value in registers_in(state).items()}
