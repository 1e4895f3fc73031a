"""`up` prints the ports that the router opens, however they were named."""

from pathlib import Path

import pytest

from client.topology import EndpointPorts
from deploy.local.access.client_options import ClientOptions
from deploy.local.hints import hints_of
from deploy.spec.arguments import node_arguments
from deploy.spec.plan import ENDPOINT_PARAMETERS, PlanError
from deploy.spec.settings import SharedSettings
from tests.support.specs import planned


@pytest.mark.parametrize("port", [0, 23456])
@pytest.mark.parametrize("name", ENDPOINT_PARAMETERS)
def test_printed_ports_are_those_that_the_router_opens(tmp_path: Path, name: str, port: int) -> None:
    plan = planned(directory=tmp_path, cluster_mode=False, settings=(f"{name}={port}",))
    router = plan.router()
    assert router is not None
    settings = SharedSettings(node_arguments(plan, router)).values
    assert settings[name] == str(port)
    opened = EndpointPorts(*(int(settings[each]) for each in ENDPOINT_PARAMETERS))
    assert plan.endpoints == opened
    printed = "\n".join(hints_of(plan, ClientOptions.of(plan.directory)))
    for each in opened.ports():
        assert (f" {each}" in printed) == (each != 0)


@pytest.mark.parametrize(("value", "error"), [("23457", "contradicts"), ("x", "choose"), ("70000", "choose")])
def test_a_setting_that_cannot_hold_is_refused(value: str, error: str) -> None:
    settings = (f"sentinel-port={value}",)
    with pytest.raises(PlanError, match=error):
        planned(cluster_mode=False, settings=settings, endpoints=EndpointPorts(sentinel=23456))
