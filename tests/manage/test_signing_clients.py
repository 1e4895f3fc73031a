"""boto3 against a manager: each service has its own signing name and protocol."""

from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from manage.cli import SERVICES
from manage.settings import ManagerSettings
from tests.manage.served import served
from tests.manage.world import Driver, World

CALLS = {
    "elasticache": lambda client: client.describe_users(),
    "cloudwatch": lambda client: client.describe_alarms(),
    "sns": lambda client: client.list_topics(),
    "sts": lambda client: client.get_caller_identity(),
    "application-autoscaling": lambda client: client.describe_scalable_targets(
        ServiceNamespace="elasticache"
    ),
    "ce": lambda client: client.get_cost_and_usage(
        TimePeriod={"Start": "1970-01-01", "End": "1970-01-02"},
        Granularity="DAILY",
        Metrics=["UnblendedCost"],
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("service", SERVICES)
def test_every_service_accepts_the_managers_region_only(service):
    settings = ManagerSettings(Path("/somewhere"), "secret", region="eu-west-1")
    with served(Driver(World(), settings)) as client:
        assert CALLS[service](client(service, "eu-west-1"))["ResponseMetadata"]["HTTPStatusCode"] == 200
        with pytest.raises(ClientError, match="set the client's region to eu-west-1"):
            CALLS[service](client(service, "us-east-2"))
