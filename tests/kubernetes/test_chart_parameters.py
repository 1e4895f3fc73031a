"""The chart and a node agree on which parameters are valid."""

import json
import shutil
import subprocess

import pytest
import yaml

from deploy.helm.export import CHART, RULES
from deploy.helm.parameter_rules import parameter_rules
from node.config.config import Config, ConfigError
from node.config.parameter_kinds import Integer
from node.config.redis_conf import BY_ANY_NAME, DIRECTIVES, OUTDATED

# Every kind of parameter meets each of these.
VALUES = (
    *(
        "0",
        "1",
        "-1",
        "007",
        "1.5",
        "0.01",
        "1e-3",
        "100",
        "101%",
        "10%",
        "9" * 25,
        "yes",
        "NO",
        "true",
        "auto",
    ),
    *("64mb", "1MB", "2gb", "1.5gb", "2Gi", "1 gb", '""', '"1"', "'yes'", '"open', '"a"b', "1 # one", " "),
    *("allkeys-lru", "Ex", "Ey", "60 1", "0 1", "50  99.9", "no one", "a/b", "..", ".a", "get fetch"),
    *(
        "03:00-04:00",
        "23:30-00:29",
        "08:00-09:00",
        "24:00-02:00",
        "s3://bucket/a/",
        "s3://bucket/../a",
        "s3://",
    ),
    *("10.0.0.0/8 fd00::/32", "10.0.0.0/33", "10.0.0.256", "pubsub 32mb 8mb 60", "pubsub 32mb 8mb"),
    *("a PREFIX a:", "a PREFIX a:*", "a DB 1 prefix a:,b:", "a LITERAL a:*", "a PREFIX cn=a,ou=b"),
)
TEMPLATE = """
{{- $known := .Files.Get "parameters.json" | fromJson }}
problems:
{{- range .Files.Get "cases.json" | fromJsonArray }}
  - {{ include "grapevine.parameterProblems" (list $known .) | toJson }}
{{- end }}
"""


def cases():
    """Each parameter's default and limits, and all VALUES for one parameter of each kind."""
    defaults = Config().shown()
    yield from ((name, json.dumps(value)) for name, value in defaults.items())
    yield from ((name, "1") for name in (*DIRECTIVES, *OUTDATED, "max-memory"))
    for name, parameter in BY_ANY_NAME.items():
        if isinstance(kind := parameter.kind, Integer):
            yield from (
                (name, str(n)) for n in (kind.low - 1, kind.low, kind.high, kind.high + 1) if abs(n) < 2**53
            )
    for name in {type(parameter.kind): name for name, parameter in BY_ANY_NAME.items()}.values():
        yield from ((name, value) for value in VALUES)


def test_the_rules_are_exported_from_the_parameters():
    assert RULES.read_text() == parameter_rules(), "run python -m deploy.helm.export"


@pytest.mark.extended
@pytest.mark.skipif(shutil.which("helm") is None, reason="helm is not on PATH (make peers)")
def test_the_chart_refuses_exactly_what_a_node_refuses(tmp_path):
    (tmp_path / "templates").mkdir()
    for name in ("Chart.yaml", "parameters.json", "templates/_parameters.tpl"):
        shutil.copy(CHART / name, tmp_path / name)
    (tmp_path / "templates/cases.yaml").write_text(TEMPLATE)
    tried = list(cases())
    (tmp_path / "cases.json").write_text(json.dumps([{name: [value]} for name, value in tried]))
    done = subprocess.run(["helm", "template", tmp_path], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    differences = []
    for (name, value), problem in zip(tried, yaml.safe_load(done.stdout)["problems"], strict=True):
        (tmp_path / "node.conf").write_text(f"cluster-enabled yes\n{name} {value}\n")
        try:
            Config.load(tmp_path / "node.conf")
            refusal = ""
        except ConfigError as error:
            refusal = str(error)
        if bool(problem) != bool(refusal):
            differences.append((name, value, problem, refusal))
    assert differences == []
