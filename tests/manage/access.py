"""A managed group with tokens and users."""

from __future__ import annotations

from pathlib import Path

from manage.settings import ManagerSettings
from tests.manage.world import Driver, World
from tests.support.oracle import Ours
from tests.support.protocol import request

FIRST, SECOND, THIRD = (letter * 16 for letter in "abc")
ALL = "on ~* +@all"
GROUP = {"ReplicationGroupDescription": "", "CacheNodeType": "cache.t4g.micro"}


class Managed(Driver):
    """A manager with the group `prod`, whose token is FIRST."""

    def __init__(self):
        super().__init__(
            World(), ManagerSettings(Path("/somewhere"), "secret", access_keys={"KEY": "secret"})
        )
        self.call(
            "CreateReplicationGroup",
            ReplicationGroupId="prod",
            **GROUP,
            TransitEncryptionEnabled=True,
            AuthToken=FIRST,
        )
        self.settle()

    def modify(self, **arguments):
        self.call("ModifyReplicationGroup", ReplicationGroupId="prod", **arguments)
        self.settle()

    def add_user(self, user_id, **more):
        usual = {"UserId": user_id, "UserName": user_id, "Engine": "Redis", "AccessString": ALL}
        return self.call("CreateUser", **usual | more)

    def use_team(self, *users, engine="Redis"):
        self.call(
            "CreateUserGroup", UserGroupId="team", Engine=engine, UserIds=list(users), Tags=[{"Key": "a"}]
        )
        self.modify(UserGroupIdsToAdd=["team"], AuthTokenUpdateStrategy="DELETE")

    def logins(self, user="default"):
        """The passwords with which a client can read as this user; '' stands for no login at all."""
        self.settle()
        node = Ours()
        for name, rules in sorted(self.world.clusters["prod"].config.users.items()):
            node.users.set_user(name, ["reset", *rules.split()])

        def reads(password):
            login = request([b"AUTH", user.encode(), password.encode()]) if password else b""
            return node.connect().feed(login + request([b"GET", b"k"])).removeprefix(b"+OK\r\n") == b"$-1\r\n"

        return set(filter(reads, ("", FIRST, SECOND, THIRD)))

    def warnings(self):
        return [each.message for each in self.reconciler.state.events if "without a password" in each.message]
