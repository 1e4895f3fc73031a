"""Every subcommand of `grapevine`, in the groups and the order of --help."""

from typing import Final, NamedTuple


class Command(NamedTuple):
    """What is known about a command before its module is imported.

    Attributes:
        module: has `add_options(parser)`, and `run(options, screen)`, which returns the exit status. A
            command without one is a program of another package, which deploy/cli.py starts.
        talks: it talks to a running cluster, so it takes an address, a login and --dir.
        manages_processes: it starts or stops processes, so it has no default address.
        changes: it takes --dry-run and --yes, and names the cluster that it talks to.
        changing_actions: only these actions do.
        needs_cluster: it makes no sense at a stand-alone node.
        stays: it may run for days, so an upgrade may replace its files.
    """

    name: str
    summary: str
    module: str = ""
    talks: bool = False
    manages_processes: bool = False
    changes: bool = False
    changing_actions: tuple[str, ...] = ()
    needs_cluster: bool = False
    stays: bool = False


GROUPS: Final = {
    "start and stop": (
        Command(
            "up",
            "start and supervise a cluster on this machine",
            "deploy.commands.up",
            changes=True,
            stays=True,
        ),
        Command(
            "down",
            "stop a cluster gracefully; its data is kept",
            "deploy.commands.down",
            talks=True,
            manages_processes=True,
            changes=True,
            needs_cluster=True,
        ),
        Command(
            "restart",
            "restart the processes of a running cluster, one at a time",
            "deploy.commands.restart",
            talks=True,
            manages_processes=True,
            changes=True,
            needs_cluster=True,
        ),
        Command(
            "apply",
            "create, change or upgrade a cluster on several machines, from one file",
            "deploy.commands.apply",
            changes=True,
        ),
        Command(
            "setup",
            "write a Compose file for a cluster of containers on one host",
            "deploy.commands.setup",
            changes=True,
        ),
    ),
    "look at a cluster": (
        Command(
            "status",
            "show the members and health of a cluster, or of one node",
            "deploy.commands.status",
            talks=True,
        ),
        Command(
            "top",
            "show the busiest users, clients, commands and keys, live",
            "deploy.commands.top",
            talks=True,
            stays=True,
        ),
        Command(
            "console",
            "show a running cluster in the browser",
            "deploy.commands.console",
            talks=True,
            stays=True,
        ),
        Command(
            "advise",
            "show why reads miss, and what more or less memory would change",
            "deploy.commands.advise",
            talks=True,
        ),
        Command(
            "audit", "show who has flushed, deleted or changed what", "deploy.commands.audit", talks=True
        ),
    ),
    "change a cluster": (
        Command(
            "config",
            "set, show or reset a parameter of a whole cluster, or of one node",
            "deploy.commands.config",
            talks=True,
            changing_actions=("set", "reset"),
        ),
        Command(
            "namespace",
            "list, define or delete groups of keys with their own limits",
            "deploy.commands.namespace",
            talks=True,
            changing_actions=("set", "delete"),
        ),
        Command(
            "database",
            "make a database sharded (spread) or unsharded (whole), with its keys",
            "deploy.commands.database",
            talks=True,
            changing_actions=("spread", "whole"),
            needs_cluster=True,
        ),
        Command(
            "scale",
            "change the number of shards and replicas of a running cluster",
            "deploy.commands.scale",
            talks=True,
            manages_processes=True,
            changes=True,
            needs_cluster=True,
            stays=True,
        ),
        Command(
            "rebalance",
            "spread the slots over the shards, and the primaries over the machines",
            "deploy.commands.rebalance",
            talks=True,
            changes=True,
            needs_cluster=True,
        ),
        Command(
            "drain",
            "move the primaries off a machine, so that you can shut it down",
            "deploy.commands.drain",
            talks=True,
            changes=True,
            needs_cluster=True,
        ),
        Command(
            "remove",
            "take a running or lost machine out of a cluster for good",
            "deploy.commands.remove",
            talks=True,
            changes=True,
            needs_cluster=True,
        ),
        Command(
            "enable-cluster",
            "enable cluster mode on a running replication group, so that you can add shards",
            "deploy.commands.enable_cluster",
            talks=True,
            manages_processes=True,
            changes=True,
            needs_cluster=True,
        ),
        Command(
            "seal",
            "give the cluster bus of a running cluster a key, so that no stranger can join",
            "deploy.commands.seal",
            talks=True,
            changes=True,
            needs_cluster=True,
        ),
        Command(
            "delete",
            "delete the keys that match a pattern, on all shards",
            "deploy.commands.delete",
            talks=True,
            changes=True,
        ),
        Command(
            "disconnect",
            "close the connections of a user or an address, on all members",
            "deploy.commands.disconnect",
            talks=True,
            changes=True,
        ),
    ),
    "save, move and recover data": (
        Command(
            "backup",
            "take a point-in-time backup of a running cluster",
            "deploy.commands.backup",
            talks=True,
            changes=True,
        ),
        Command(
            "backups",
            "list a cluster's automatic backups, or download one",
            "deploy.commands.backups",
            talks=True,
            changes=True,
        ),
        Command(
            "restore",
            "restore a backup into a running cluster",
            "deploy.commands.restore",
            talks=True,
            changes=True,
        ),
        Command(
            "follow",
            "copy another cluster or server live, and take over its writes",
            "deploy.commands.follow",
            talks=True,
            changes=True,
            stays=True,
        ),
        Command(
            "recover",
            "make the survivors a working cluster after a majority of the voters is lost for good",
            "deploy.commands.recover",
            talks=True,
            changes=True,
            needs_cluster=True,
        ),
    ),
    "run one process": (
        Command("node", "run one cache process, also in the place of redis-server"),
        Command("router", "run a router: one stable address for the whole cluster"),
        Command("pod", "run a node or router in a Kubernetes pod; the cluster forms itself"),
        Command("manage", "serve the Amazon ElastiCache API, with clusters on this machine or in Kubernetes"),
    ),
    "tools": (
        Command("chaos", "inject faults into a running cluster and check its guarantees"),
        Command("bench", "run a benchmark, beside Redis, Valkey and memcached"),
        Command("completion", "print a shell completion script", "deploy.commands.completion"),
    ),
}
COMMANDS: Final = {each.name: each for group in GROUPS.values() for each in group}
TALKING: Final = frozenset(name for name, each in COMMANDS.items() if each.talks)
CHANGING: Final = frozenset(
    {name for name, each in COMMANDS.items() if each.changes}
    | {f"{name} {action}" for name, each in COMMANDS.items() for action in each.changing_actions}
)
