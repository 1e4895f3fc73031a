"""Users and user groups: the ACLs of managed clusters."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gossip.proposal import ChangeRefused
from manage.groups import DEFAULT, DEFAULT_USER, PROCESS_USER, password_hash
from manage.operations.request import Handlers, Request, find_in, new_id
from manage.reserved_commands import without_reserved
from manage.state import User, UserGroup
from manage.wire.faults import Fault, bad_combination, bad_value
from manage.wire.model import Values
from node.acl.cluster_users import check_name
from node.acl.rules import Account, CommandCatalogue, RuleError, joined_selectors
from node.commands import all_commands

LONGEST: Final = 40
PASSWORDS_MAX: Final = 2
ENGINES: Final = ("redis", "valkey")
_catalogue: Final = CommandCatalogue(list(all_commands()), lambda _name: 0)


def find_user(request: Request, user_id: str) -> User:
    """Raises a Fault if there is none."""
    users = {DEFAULT: DEFAULT_USER} | request.state.users
    return find_in(users, user_id.lower(), "UserNotFoundFault", "User")


def _describe(request: Request, user: User) -> Values:
    kind = "iam" if user.iam else "no-password" if user.nopass else "password"
    return {
        "UserId": user.id,
        "UserName": user.name,
        "Status": "active",
        "Engine": user.engine,
        "MinimumEngineVersion": "6.0",
        "AccessString": user.rules,
        "UserGroupIds": [each.id for each in request.state.user_groups.values() if user.id in each.users],
        "Authentication": {"Type": kind, "PasswordCount": len(user.passwords)},
        "ARN": request.arn("user", user.id),
    }


def _check_rules(rules: str) -> str:
    """The rules as a node takes them, without passwords. Raises a Fault if a node would refuse them."""
    words = rules.split()
    for word in words:
        if word[0] in "><#!" or word.lower() in ("nopass", "resetpass", "reset"):
            raise bad_value("AccessString cannot contain passwords: use Passwords or NoPasswordRequired")
    try:
        Account("user").changed(joined_selectors(words), _catalogue)
        # Nodes store the rules as a line of words, in which a parenthesis could end a selector too early.
        stored = Account("user").changed(joined_selectors(without_reserved(rules).split()), _catalogue)
        Account("user").changed(joined_selectors(stored.describe().split()), _catalogue)
    except RuleError as reason:
        raise bad_value(f"AccessString: {reason}") from None
    return " ".join(words)


def _engine(request: Request, present: str = "") -> str:
    """The request's Engine, or `present`. Raises a Fault for one that has no users."""
    engine = request.name("Engine")
    if engine not in ENGINES and (engine or not present):
        raise bad_value(f"Engine is {engine!r}: choose from {', '.join(ENGINES)}")
    return engine or present


def _authenticate(request: Request, user: User) -> bool:
    """Applies the request's authentication fields. Returns whether it has any."""
    mode = request.arguments.get("AuthenticationMode") or {}
    passwords: Sequence[str] = mode.get("Passwords") or request.list("Passwords")
    if mode.get("Type") == "iam":
        _check_tokens(user)
        if passwords or request.flag("NoPasswordRequired"):
            raise bad_combination("AuthenticationMode iam: its users have tokens, and no passwords")
        user.passwords, user.nopass, user.iam = [], False, True
        return True
    nopass = request.flag("NoPasswordRequired") or mode.get("Type") == "no-password-required"
    if mode.get("Type") == "password" and (nopass or not passwords):
        raise bad_combination("AuthenticationMode password: specify Passwords, and not NoPasswordRequired")
    if request.list("Passwords") and list(request.list("Passwords")) != list(passwords):
        raise bad_combination("Passwords and AuthenticationMode.Passwords contradict each other")
    if nopass and request.arguments.get("NoPasswordRequired") is False:
        raise bad_combination("AuthenticationMode no-password-required contradicts NoPasswordRequired false")
    if not passwords and not nopass:
        if user.nopass and request.arguments.get("NoPasswordRequired") is False:
            raise bad_combination(f"NoPasswordRequired false: specify Passwords, because {user.id} has none")
        return False
    if passwords and nopass:
        raise bad_combination("Passwords and NoPasswordRequired contradict each other")
    if len(passwords) > PASSWORDS_MAX or any(not 16 <= len(each) <= 128 for each in passwords):
        raise bad_value(f"Passwords: specify up to {PASSWORDS_MAX}, each of 16 to 128 characters")
    user.passwords, user.nopass, user.iam = [password_hash(each) for each in passwords], nopass, False
    return True


def _check_tokens(user: User) -> None:
    """Raises a Fault if IAM login cannot work for this user."""
    if user.name != user.id:
        raise bad_value(f"AuthenticationMode iam: UserName must be the same as UserId, {user.id}")


def create_user(request: Request) -> Values:
    user_id = new_id(request.text("UserId"), "UserId", LONGEST)
    if user_id in request.state.users or user_id == DEFAULT:
        raise Fault("UserAlreadyExistsFault", f"User {user_id} already exists.")
    name = request.text("UserName")
    if name == PROCESS_USER or name.split() != [name]:
        raise bad_value(f"UserName is {name!r}: choose another one, without spaces")
    try:
        check_name(name)
    except ChangeRefused as reason:
        raise bad_value(f"UserName: {reason}") from None
    rules = _check_rules(request.text("AccessString"))
    user = User(user_id, name, _engine(request), rules)
    if not _authenticate(request, user):
        raise bad_combination("specify Passwords, AuthenticationMode or NoPasswordRequired")
    request.state.users[user_id] = user
    request.tag("user", user_id)
    return _describe(request, user)


def describe_users(request: Request) -> Values:
    if request.text("UserId"):
        return {"Users": [_describe(request, find_user(request, request.text("UserId")))]}
    found = [DEFAULT_USER, *request.state.users.values()]
    if engine := request.text("Engine"):
        found = [each for each in found if each.engine == engine.lower()]
    for each in request.list("Filters"):
        if each["Name"] not in ("user-id", "user-name"):
            raise bad_value(f"Filters: {each['Name']!r} is not one of user-id, user-name")
        field = each["Name"].removeprefix("user-")
        found = [user for user in found if getattr(user, field) in each["Values"]]
    return {"Users": [_describe(request, each) for each in found]}


def _own_user(request: Request) -> User:
    user = find_user(request, request.text("UserId"))
    if user.id not in request.state.users:
        raise Fault(
            "InvalidUserStateFault",
            "the built-in user default cannot be changed: create another user with that UserName",
        )
    return user


def modify_user(request: Request) -> Values:
    user = _own_user(request)
    rules = request.text("AccessString", user.rules)
    if request.text("AppendAccessString"):
        rules = f"{rules} {request.text('AppendAccessString')}"
    user.engine = _engine(request, user.engine)
    user.rules = _check_rules(rules)
    _authenticate(request, user)
    _settle(request)
    return _describe(request, user)


def delete_user(request: Request) -> Values:
    user = _own_user(request)
    used = [each.id for each in request.state.user_groups.values() if user.id in each.users]
    if used and user.name == DEFAULT:
        raise Fault(
            "DefaultUserAssociatedToUserGroupFault", f"{user.id} is the default user of {', '.join(used)}"
        )
    for name in used:
        request.state.user_groups[name].users.remove(user.id)
    del request.state.users[user.id]
    request.state.tags.pop(f"user:{user.id}", None)
    request.state.note(request.now_s, user.id, "user", f"User {user.id} deleted")
    _settle(request)
    return _describe(request, user) | {"Status": "deleting"}


def _settle(request: Request) -> None:
    """Recomputes the status of groups after a change of users."""
    for group in request.state.groups.values():
        request.reconciler.settle(group)


# --- groups of them ----------------------------------------------------------------------------------


def _describe_group(request: Request, group: UserGroup) -> Values:
    used = [each for each in request.state.groups.values() if group.id in each.user_groups]
    return {
        "UserGroupId": group.id,
        "Status": "active",
        "Engine": group.engine,
        "UserIds": group.users,
        "MinimumEngineVersion": "6.0",
        "PendingChanges": {},
        "ReplicationGroups": [each.id for each in used if not each.serverless],
        "ServerlessCaches": [each.id for each in used if each.serverless],
        "ARN": request.arn("usergroup", group.id),
    }


def find_user_group(request: Request, name: str) -> UserGroup:
    """Raises a Fault if there is none."""
    return find_in(request.state.user_groups, name.lower(), "UserGroupNotFoundFault", "User group")


def _check_users(request: Request, users: Sequence[str], engine: str) -> list[str]:
    found = [find_user(request, each) for each in users]
    names = [each.name for each in found]
    if len(set(names)) != len(names):
        raise Fault("DuplicateUserNameFault", f"two of {', '.join(users)} have the same UserName")
    if engine == "redis" and DEFAULT not in names:
        raise Fault("DefaultUserRequired", f"one of the users needs the UserName {DEFAULT}")
    return [each.id for each in found]


def create_group(request: Request) -> Values:
    name = new_id(request.text("UserGroupId"), "UserGroupId", LONGEST)
    if name in request.state.user_groups:
        raise Fault("UserGroupAlreadyExistsFault", f"User group {name} already exists.")
    engine = _engine(request)
    group = UserGroup(name, engine, _check_users(request, request.list("UserIds"), engine))
    request.state.user_groups[name] = group
    request.tag("usergroup", name)
    return _describe_group(request, group)


def describe_groups(request: Request) -> Values:
    if name := request.text("UserGroupId"):
        return {"UserGroups": [_describe_group(request, find_user_group(request, name))]}
    return {"UserGroups": [_describe_group(request, each) for each in request.state.user_groups.values()]}


def _check_removal(request: Request, group: UserGroup, given: str) -> None:
    """Raises a Fault if the caller probably means a member, who would keep its access.

    A repeated request may name a user that has left the group, or was deleted since.
    """
    user_id = given.lower()
    if user_id in group.users:
        return
    named = {each.lower() for each in (*request.list("UserIdsToAdd"), *request.list("UserIdsToRemove"))}
    for member in (find_user(request, each) for each in group.users if each not in named):
        if member.name == given:
            raise bad_value(f"UserIdsToRemove: {given} is a UserName; its UserId is {member.id}")
    if not any((each.source_type, each.source) == ("user", user_id) for each in request.state.events):
        find_user(request, user_id)


def modify_group(request: Request) -> Values:
    group = find_user_group(request, request.text("UserGroupId"))
    group.engine = _engine(request, group.engine)
    for given in request.list("UserIdsToRemove"):
        _check_removal(request, group, given)
    removed = [each.lower() for each in request.list("UserIdsToRemove")]
    wanted = [each for each in group.users if each not in removed]
    wanted += [each.lower() for each in request.list("UserIdsToAdd")]
    group.users = _check_users(request, list(dict.fromkeys(wanted)), group.engine)
    _settle(request)
    return _describe_group(request, group)


def delete_group(request: Request) -> Values:
    group = find_user_group(request, request.text("UserGroupId"))
    used = [each.id for each in request.state.groups.values() if group.id in each.user_groups]
    if used:
        raise Fault("InvalidUserGroupStateFault", f"{group.id} is used by {', '.join(used)}: detach it first")
    del request.state.user_groups[group.id]
    request.state.tags.pop(f"usergroup:{group.id}", None)
    return _describe_group(request, group) | {"Status": "deleting"}


HANDLERS: Final[Handlers] = {
    "CreateUser": create_user,
    "DescribeUsers": describe_users,
    "ModifyUser": modify_user,
    "DeleteUser": delete_user,
    "CreateUserGroup": create_group,
    "DescribeUserGroups": describe_groups,
    "ModifyUserGroup": modify_group,
    "DeleteUserGroup": delete_group,
}
