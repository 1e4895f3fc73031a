"""Subnet groups and security groups. They are stored, but do not restrict access."""

from __future__ import annotations

from typing import Final

from manage.operations.request import Handlers, Request, find_in, new_id
from manage.settings import ACCOUNT
from manage.state import SecurityGroup, SubnetGroup
from manage.wire.faults import Fault, bad_value
from manage.wire.model import Values


def _subnets(request: Request, group: SubnetGroup) -> Values:
    region = request.reconciler.settings.region
    return {
        "CacheSubnetGroupName": group.name,
        "CacheSubnetGroupDescription": group.description,
        "VpcId": "vpc-local",
        "Subnets": [
            {
                "SubnetIdentifier": each,
                "SubnetAvailabilityZone": {"Name": f"{region}{'abcdef'[number % 6]}"},
                "SupportedNetworkTypes": ["ipv4"],
            }
            for number, each in enumerate(group.subnets)
        ],
        "ARN": request.arn("subnetgroup", group.name),
        "SupportedNetworkTypes": ["ipv4"],
    }


def _find(request: Request) -> SubnetGroup:
    name = request.text("CacheSubnetGroupName").lower()
    if name not in request.state.subnet_groups:
        raise Fault("CacheSubnetGroupNotFoundFault", f"Cache Subnet Group {name} does not exist.")
    return request.state.subnet_groups[name]


def create_subnets(request: Request) -> Values:
    name = new_id(request.text("CacheSubnetGroupName"), "CacheSubnetGroupName", 255)
    if name in request.state.subnet_groups:
        raise Fault("CacheSubnetGroupAlreadyExistsFault", f"Cache subnet group {name} already exists.")
    subnets = list(request.list("SubnetIds"))
    if not subnets:
        raise bad_value("SubnetIds is empty: specify at least one; any name is accepted")
    group = SubnetGroup(name, request.text("CacheSubnetGroupDescription"), subnets)
    request.state.subnet_groups[name] = group
    request.tag("subnetgroup", name)
    return {"CacheSubnetGroup": _subnets(request, group)}


def describe_subnets(request: Request) -> Values:
    if request.text("CacheSubnetGroupName"):
        return {"CacheSubnetGroups": [_subnets(request, _find(request))]}
    return {"CacheSubnetGroups": [_subnets(request, each) for each in request.state.subnet_groups.values()]}


def modify_subnets(request: Request) -> Values:
    group = _find(request)
    group.description = request.text("CacheSubnetGroupDescription", group.description)
    group.subnets = list(request.list("SubnetIds")) or group.subnets
    return {"CacheSubnetGroup": _subnets(request, group)}


def delete_subnets(request: Request) -> None:
    group = _find(request)
    used = [each.id for each in request.state.groups.values() if each.subnet_group == group.name]
    if used:
        raise Fault("CacheSubnetGroupInUse", f"{group.name} is used by {', '.join(used)}")
    del request.state.subnet_groups[group.name]
    request.state.tags.pop(f"subnetgroup:{group.name}", None)


def _security(request: Request, group: SecurityGroup) -> Values:
    return {
        "OwnerId": ACCOUNT,
        "CacheSecurityGroupName": group.name,
        "Description": group.description,
        "EC2SecurityGroups": [
            {"Status": "authorized", "EC2SecurityGroupName": name, "EC2SecurityGroupOwnerId": owner}
            for name, owner in group.members
        ],
        "ARN": request.arn("securitygroup", group.name),
    }


def _find_security(request: Request) -> SecurityGroup:
    name = request.name("CacheSecurityGroupName")
    return find_in(
        request.state.security_groups, name, "CacheSecurityGroupNotFoundFault", "CacheSecurityGroup"
    )


def create_security(request: Request) -> Values:
    name = new_id(request.text("CacheSecurityGroupName"), "CacheSecurityGroupName", 255)
    if name in request.state.security_groups:
        raise Fault("CacheSecurityGroupAlreadyExistsFault", f"CacheSecurityGroup {name} already exists.")
    group = SecurityGroup(name, request.text("Description"))
    request.state.security_groups[name] = group
    request.tag("securitygroup", name)
    return {"CacheSecurityGroup": _security(request, group)}


def describe_security(request: Request) -> Values:
    if request.text("CacheSecurityGroupName"):
        return {"CacheSecurityGroups": [_security(request, _find_security(request))]}
    found = [_security(request, each) for each in request.state.security_groups.values()]
    return {"CacheSecurityGroups": found}


def delete_security(request: Request) -> None:
    group = _find_security(request)
    del request.state.security_groups[group.name]
    request.state.tags.pop(f"securitygroup:{group.name}", None)


def authorize(request: Request) -> Values:
    group = _find_security(request)
    member = request.text("EC2SecurityGroupName"), request.text("EC2SecurityGroupOwnerId")
    if member in group.members:
        raise Fault("AuthorizationAlreadyExistsFault", f"{member[0]} is already authorized")
    group.members.append(member)
    return {"CacheSecurityGroup": _security(request, group)}


def revoke(request: Request) -> Values:
    group = _find_security(request)
    member = request.text("EC2SecurityGroupName"), request.text("EC2SecurityGroupOwnerId")
    if member not in group.members:
        raise Fault("AuthorizationNotFoundFault", f"{member[0]} is not in {group.name}")
    group.members.remove(member)
    return {"CacheSecurityGroup": _security(request, group)}


HANDLERS: Final[Handlers] = {
    "CreateCacheSubnetGroup": create_subnets,
    "DescribeCacheSubnetGroups": describe_subnets,
    "ModifyCacheSubnetGroup": modify_subnets,
    "DeleteCacheSubnetGroup": delete_subnets,
    "CreateCacheSecurityGroup": create_security,
    "DescribeCacheSecurityGroups": describe_security,
    "DeleteCacheSecurityGroup": delete_security,
    "AuthorizeCacheSecurityGroupIngress": authorize,
    "RevokeCacheSecurityGroupIngress": revoke,
}
