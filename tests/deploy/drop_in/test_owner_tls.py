"""What a start makes of the ports and TLS lines of a redis.conf, without processes."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from deploy.drop_in.owner_tls import OwnerTls
from deploy.drop_in.tls_changes import take_back_tls, write_tls
from deploy.local.access.certificates import make_authority
from deploy.local.access.tls_files import ca_file, read_drop_in_tls, write_drop_in_tls
from deploy.local.access.tls_lines import ca_of_server, check_lines, check_shared_certificate
from deploy.local.record import ClusterRecord
from deploy.spec.facts import DropInTls, FileFacts, FollowedFile
from deploy.spec.options import GivenFile
from deploy.spec.plan import PlanError
from node.config.config import Config
from tests.support.certificates import Authority
from tests.support.specs import facts_of, settings

KNOWN = ClusterRecord(1, 1, 7000, 6380)
LAST = {"port": "6379", "tls-port": "6380"}


def decide(directory, config, known, last, *, is_running=False, **options):
    facts = facts_of(known and known.plan(directory), directory=directory, **options)
    facts = replace(
        facts,
        options=replace(facts.options, file=GivenFile(directory / "redis.conf", settings(), config)),
        running={"node-7000": None} if is_running else {},
        file=FileFacts(last and FollowedFile("/redis.conf", own=last)),
        has_tls=ca_file(directory).exists(),
        drop_in_tls=read_drop_in_tls(directory),
    )
    tls = OwnerTls(facts)
    return SimpleNamespace(facts=facts, outcome=tls.outcome(tls.follow(facts.options)), notes=tls.notes)


def start(directory, *lines, known=None, last=None, **options):
    config = Config.load(None, ["tls-port=6380", "tls-cert-file=a", *lines])
    decided = decide(directory, config, known, last, **options)
    write_tls(decided.facts, decided.outcome)
    return decided


@pytest.mark.parametrize(
    ("lines", "options", "plain_port"),
    [
        ([], {}, 6379),
        (["port=0"], {}, 0),
        (["port=6380"], {}, 0),
        ([], {"router_port": 6379}, 6379),
        ([], {"router_port": 6379, "tls": True}, 0),
        ([], {"router_port": 6390}, 0),
        ([], {"port": 0}, 0),
    ],
)
def test_the_plain_port_of_a_new_drop_in(tmp_path, lines, options, plain_port):
    start(tmp_path, *lines, **options)
    assert read_drop_in_tls(tmp_path) == DropInTls(plain_port, has_member_file=True)


def test_an_upgrade_opens_only_a_plain_port_that_the_file_names(tmp_path):
    make_authority(tmp_path)
    start(tmp_path, known=KNOWN, last=LAST, is_running=True)
    assert read_drop_in_tls(tmp_path) is None

    assert "now need a certificate" in str(start(tmp_path, known=KNOWN, last=LAST).notes)
    assert "stays closed" in str(start(tmp_path, known=KNOWN, last=LAST).notes)
    assert read_drop_in_tls(tmp_path).plain_port == 0

    assert "now serves without TLS" in str(start(tmp_path, "port=6379", known=KNOWN, last=LAST).notes)
    assert read_drop_in_tls(tmp_path).plain_port == 6379


def test_a_drop_in_without_tls_keeps_its_clients(tmp_path):
    assert "stays closed" in str(start(tmp_path, known=replace(KNOWN, router_port=6390), last=LAST).notes)
    assert read_drop_in_tls(tmp_path) is None


def test_a_failed_start_does_not_end_tls(tmp_path):
    make_authority(tmp_path)
    write_drop_in_tls(tmp_path, before := DropInTls(0, has_member_file=True))
    tls = start(tmp_path, "tls-port=0", known=KNOWN, last=LAST)
    assert not ca_file(tmp_path).exists()

    take_back_tls(tls.facts, tls.outcome)
    assert ca_file(tmp_path).exists()
    assert read_drop_in_tls(tmp_path) == before


def test_certificates_are_tried_before_the_start(tmp_path):
    authority = Authority(tmp_path, "ca")
    chain, key, intermediate = authority.vouch_publicly("server")

    def config(ca, *more):
        files = [f"tls-cert-file={chain}", f"tls-key-file={key}", f"tls-ca-cert-file={ca}"]
        return Config.load(None, [*files, *more])

    assert [ca_of_server(config(ca)) for ca in ("", intermediate, authority.file)] == ["", "", authority.file]
    with pytest.raises(PlanError, match="needs tls-ca-cert-file"):
        check_lines(config(""))

    check_shared_certificate(config(authority.file, "tls-auth-clients=no"), tmp_path)
    with pytest.raises(PlanError, match="cannot verify each other"):
        check_shared_certificate(config(authority.file), tmp_path)


def test_a_plain_drop_in_at_the_tls_port_is_told_that_its_clients_must_change(tmp_path):
    [note] = start(tmp_path, known=KNOWN, last=LAST).notes
    assert "6380 now accepts only TLS" in note
    assert "use port 6379" in note


def test_a_start_that_fails_before_it_has_saved_brings_no_former_ca_back(tmp_path):
    make_authority(tmp_path)
    present = ca_file(tmp_path).read_text()
    ca_file(tmp_path).with_suffix(".unused").write_text("a former CA")

    tls = decide(tmp_path, Config(), KNOWN, LAST)
    take_back_tls(tls.facts, tls.outcome)
    assert ca_file(tmp_path).read_text() == present
