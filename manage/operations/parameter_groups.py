"""Parameter groups and engine versions."""

from __future__ import annotations

from typing import Any, Final

from manage.catalogue import CATALOGUE
from manage.operations.creation import find_parameter_group
from manage.operations.request import Handlers, Request, new_id
from manage.parameters import (
    CLUSTER,
    checked,
    default_groups,
    describe,
    families,
    find,
    memory_by_type,
    offered,
)
from manage.state import ParameterGroup
from manage.wire.faults import Fault, bad_combination, bad_value
from manage.wire.model import Values


def _describe(request: Request, group: ParameterGroup) -> Values:
    return {
        "CacheParameterGroupName": group.name,
        "CacheParameterGroupFamily": group.family,
        "Description": group.description,
        "IsGlobal": False,
        "ARN": request.arn("parametergroup", group.name),
    }


def create(request: Request) -> Values:
    name = new_id(request.name("CacheParameterGroupName"), "CacheParameterGroupName", 255)
    if name in request.state.parameter_groups:
        raise Fault("CacheParameterGroupAlreadyExistsFault", f"CacheParameterGroup {name} already exists.")
    family = request.text("CacheParameterGroupFamily")
    if family not in families():
        raise bad_value(f"CacheParameterGroupFamily is {family!r}: choose from {', '.join(families())}")
    group = ParameterGroup(name, family, request.text("Description"))
    request.state.parameter_groups[name] = group
    request.tag("parametergroup", name)
    return {"CacheParameterGroup": _describe(request, group)}


def describe_groups(request: Request) -> Values:
    if name := request.name("CacheParameterGroupName"):
        group = find_parameter_group(request.state, name)
        alias = {"CacheParameterGroupName": name, "IsGlobal": name != group.name}
        return {"CacheParameterGroups": [_describe(request, group) | alias]}
    found = [*default_groups(), *request.state.parameter_groups.values()]
    return {"CacheParameterGroups": [_describe(request, each) for each in found]}


def _own(request: Request) -> ParameterGroup:
    """One that can be changed."""
    group = find_parameter_group(request.state, request.name("CacheParameterGroupName"))
    if group.name not in request.state.parameter_groups:
        raise Fault(
            "InvalidCacheParameterGroupStateFault",
            f"{group.name} is a default group and cannot be changed: create one of your own",
        )
    return group


def _users(request: Request, group: ParameterGroup) -> list[str]:
    return [each.id for each in request.state.groups.values() if each.parameter_group == group.name]


def modify(request: Request) -> Values:
    group = _own(request)
    if not request.list("ParameterNameValues"):
        raise bad_value("ParameterNameValues is empty: specify at least one parameter")
    wanted, given = group.values, dict[str, str]()
    for each in request.list("ParameterNameValues"):
        name, value = each.get("ParameterName", ""), each.get("ParameterValue", "")
        known, normal = checked(name, value, group.family, is_new=True)
        if known == "namespace" and given.get(known):  # each entry defines another one
            value = f"{given[known]} ; {value}"
            checked(name, value, group.family)
        given[known] = value
        # Kept as it was written: Terraform compares the text.
        wanted = _without(wanted, group.family, [known]) | {name: normal if known == CLUSTER else value}
    _keep_mode(request, group, wanted)
    group.values = wanted
    return _settled(request, group)


def _without(values: dict[str, str], family: str, names: list[str]) -> dict[str, str]:
    """Leaves these parameters out, by whichever of their names they were set."""
    return {name: value for name, value in values.items() if find(name, family).name not in names}


def reset(request: Request) -> Values:
    group = _own(request)
    names = [
        find(each.get("ParameterName", ""), group.family).name for each in request.list("ParameterNameValues")
    ]
    if not names and not request.flag("ResetAllParameters"):
        raise bad_combination("specify ParameterNameValues or ResetAllParameters")
    wanted = {} if request.flag("ResetAllParameters") else _without(group.values, group.family, names)
    _keep_mode(request, group, wanted)
    group.values = wanted
    return _settled(request, group)


def _keep_mode(request: Request, group: ParameterGroup, wanted: dict[str, str]) -> None:
    used = _users(request, group)
    if used and wanted.get(CLUSTER, "no") != group.values.get(CLUSTER, "no"):
        raise Fault(
            "InvalidCacheParameterGroupStateFault", f"{CLUSTER} cannot change while {', '.join(used)} uses it"
        )


def _settled(request: Request, group: ParameterGroup) -> Values:
    for group_id in _users(request, group):
        request.reconciler.settle(request.state.groups[group_id])
    return {"CacheParameterGroupName": group.name}


def delete(request: Request) -> None:
    group = _own(request)
    if used := _users(request, group):
        raise Fault("InvalidCacheParameterGroupStateFault", f"{group.name} is used by {', '.join(used)}")
    del request.state.parameter_groups[group.name]
    request.state.tags.pop(f"parametergroup:{group.name}", None)


def describe_parameters(request: Request) -> Values:
    group = find_parameter_group(request.state, request.name("CacheParameterGroupName"))
    source = request.text("Source")
    rows = {name: describe(each, None) for name, each in offered(group.family).items()}
    for name, value in group.values.items():
        parameter = find(name, group.family)
        rows[parameter.name] = describe(parameter, value) | {"ParameterName": name}
    listed = list(rows.values())
    if source and source not in ("user", "system", "engine-default"):
        raise bad_value(f"Source is {source!r}: choose user, system or engine-default")
    if source:
        listed = [each for each in listed if (each["Source"] == "user") == (source == "user")]
    return {
        "Parameters": listed,
        "CacheNodeTypeSpecificParameters": [memory_by_type()] if source != "user" else [],
    }


def describe_defaults(request: Request) -> Values:
    family = request.text("CacheParameterGroupFamily")
    if family not in families():
        raise bad_value(f"CacheParameterGroupFamily is {family!r}: choose from {', '.join(families())}")
    return {
        "EngineDefaults": {
            "CacheParameterGroupFamily": family,
            "Parameters": [describe(each, None) for each in offered(family).values()],
            "CacheNodeTypeSpecificParameters": [memory_by_type()],
        }
    }


def describe_versions(request: Request) -> Values:
    wanted = {
        "engine": request.text("Engine"),
        "version": request.text("EngineVersion"),
        "family": request.text("CacheParameterGroupFamily"),
    }
    found = [
        each
        for each in CATALOGUE.engines
        if all(getattr(each, name) == value for name, value in wanted.items() if value)
    ]
    if request.flag("DefaultOnly"):
        found = list({each.engine: each for each in found}.values())
    return {"CacheEngineVersions": [_version(each) for each in found]}


def _version(each: Any) -> Values:
    return {
        "Engine": each.engine,
        "EngineVersion": each.version,
        "CacheParameterGroupFamily": each.family,
        "CacheEngineDescription": each.engine.capitalize(),
        "CacheEngineVersionDescription": f"{each.engine} version {each.version}, served by Grapevine",
    }


HANDLERS: Final[Handlers] = {
    "CreateCacheParameterGroup": create,
    "DescribeCacheParameterGroups": describe_groups,
    "ModifyCacheParameterGroup": modify,
    "ResetCacheParameterGroup": reset,
    "DeleteCacheParameterGroup": delete,
    "DescribeCacheParameters": describe_parameters,
    "DescribeEngineDefaultParameters": describe_defaults,
    "DescribeCacheEngineVersions": describe_versions,
}
