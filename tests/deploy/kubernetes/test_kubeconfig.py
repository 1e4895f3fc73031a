"""Kubeconfigs lead to the same server with the same login as with kubectl, which is asked too if it is there.

Every server is on loopback. kubectl gets only files that name one, because it has a default for the others.
"""

from __future__ import annotations

import base64
import json
import os
import shutil
import ssl
import subprocess
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import trio

from deploy.kubernetes.kubeconfig import Kubeconfig
from deploy.kubernetes.kubeconfig_files import kubeconfig_files
from tests.support.certificates import Authority

VERSION = "client.authentication.k8s.io/v1"


class Recorder(BaseHTTPRequestHandler):
    """Replies with the server's name, and with what it has learned of the client."""

    def do_GET(self):
        is_tls = isinstance(self.connection, ssl.SSLSocket)
        seen = [
            f"server: {self.server.name}",
            *["certificate"] * bool(is_tls and self.connection.getpeercert()),
        ]
        for name, value in self.headers.items():
            if name.lower().startswith(("authorization", "impersonate")):
                seen.append(f"{name.lower()}: {value}")
        body = json.dumps({"seen": sorted(seen)}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("authority"), "ca")


@pytest.fixture(scope="module")
def servers(authority):
    """The URLs of `meant`, `other` and `plain`."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(*authority.vouch("api"))
    tls.load_verify_locations(authority.file)
    tls.verify_mode = ssl.CERT_OPTIONAL
    urls = {}
    with ExitStack() as stack:
        for name, scheme in (("meant", "https"), ("other", "https"), ("plain", "http")):
            server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Recorder))
            server.name = name
            if scheme == "https":
                server.socket = tls.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.serve_forever, args=(0.02,)).start()
            stack.callback(server.shutdown)
            urls[name] = f"{scheme}://127.0.0.1:{server.server_port}"
        yield urls


@pytest.fixture
def write(tmp_path, servers, authority, monkeypatch):
    """Adds a file to KUBECONFIG, in a directory of its own with ca.crt, a token and a login program."""
    paths = []
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setenv("NO_PROXY", "*")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "token").write_text("of-the-working-directory")

    def write(name="a", server="meant", user=None, current="a", cluster=(), only=""):
        (directory := tmp_path / str(len(paths))).mkdir()
        shutil.copy(authority.file, directory / "ca.crt")
        for source, target in zip(authority.vouch("user"), ("user.crt", "user.key"), strict=True):
            shutil.copy(source, directory / target)
        (directory / "token").write_text(f"file-{len(paths)}\n")
        (directory / "login").write_text(
            '#!/bin/sh\necho $KUBERNETES_EXEC_INFO >> "$HOME/requests"\nprintf %s "$OUTPUT"\n'
        )
        (directory / "login").chmod(0o755)

        place = {"server": servers[server], "certificate-authority": "ca.crt", **dict(cluster)}
        content = {
            "current-context": current,
            "clusters": [{"name": name, "cluster": place}],
            "users": [{"name": name, "user": {"token": server} if user is None else user}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        }
        content = {key: value if only in ("", key) else None for key, value in content.items()}
        paths.append(directory / "config")
        paths[-1].write_text(json.dumps({"apiVersion": "v1", "kind": "Config", **content}))
        monkeypatch.setenv("KUBECONFIG", os.pathsep.join(map(str, paths)))
        return paths[-1]

    return write


def program(status, **more):
    output = json.dumps({"apiVersion": VERSION, "kind": "ExecCredential", "status": status})
    fields = {"apiVersion": VERSION, "command": "./login", "args": None, "interactiveMode": "IfAvailable"}
    return {"exec": fields | {"env": [{"name": "OUTPUT", "value": output}]} | more}


def kubectl():
    words = ["kubectl", "get", "--raw", "/seen"]
    return subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)


def seen():
    ours = trio.run(Kubeconfig(kubeconfig_files()).get, "/seen")
    if shutil.which("kubectl"):
        done = kubectl()
        assert json.loads(done.stdout or "null") == ours, done.stderr
    return ours["seen"]


def test_the_first_file_that_has_a_current_context_chooses_it(write):
    write("production", "other", current="")
    write("test", current="test")
    write("last", "other", current="last")
    assert seen() == ["authorization: Bearer meant", "server: meant"]


def test_the_first_entry_of_a_name_wins_as_a_whole(write):
    write(user={"tokenFile": "token"})
    write(server="other", user={"token": "other", "as": "admin"})
    assert seen() == ["authorization: Bearer file-0", "server: meant"]


def test_paths_begin_at_the_file_of_their_entry(write):
    write().write_text("")
    write(only="contexts").with_name("ca.crt").unlink()
    write(user={"tokenFile": "token"}, only="users").with_name("ca.crt").unlink()
    last = write()
    last.write_text("\ufeff" + last.read_text().replace(", ", ",\r\n "), "utf-8")
    assert seen() == ["authorization: Bearer file-2", "server: meant"]


def test_base64_may_be_wrapped_and_a_document_marker_may_end_the_file(write, authority):
    wrapped = base64.encodebytes(Path(authority.file).read_bytes()).decode()
    path = write(cluster={"certificate-authority": "", "certificate-authority-data": wrapped})
    path.write_text(f"---\n{path.read_text()}\n---\n")
    assert seen() == ["authorization: Bearer meant", "server: meant"]


@pytest.mark.parametrize(
    "saved",
    [
        lambda content: json.dumps(content, indent="\t"),
        lambda content: "".join(f"{key}:\t{json.dumps(value)}\t\n" for key, value in content.items()),
    ],
    ids=["json", "yaml"],
)
def test_tabs_are_blanks(write, saved):
    path = write()
    path.write_text(saved(json.loads(path.read_text())))
    assert seen() == ["authorization: Bearer meant", "server: meant"]


def test_an_empty_variable_means_the_default_file(write, tmp_path, monkeypatch):
    write().parent.rename(tmp_path / ".kube")
    monkeypatch.setenv("KUBECONFIG", "")
    assert seen() == ["authorization: Bearer meant", "server: meant"]


@pytest.mark.parametrize(
    ("user", "expected"),
    [
        ({"token": "old", "tokenFile": "token"}, ["authorization: Bearer file-0"]),
        ({"token": "old", "tokenFile": "gone"}, ["authorization: Bearer old"]),
        ({"token": "pasted "}, ["authorization: Bearer pasted"]),
        ({"username": "a", "password": "b"}, ["authorization: Basic YTpi"]),
        ({"client-certificate": "user.crt", "client-key": "user.key"}, ["certificate"]),
        (program({"token": "run"}), ["authorization: Bearer run"]),
        (program({"token": "run"}) | {"token": "given"}, ["authorization: Bearer given"]),
        (
            {
                "token": "t",
                "as": "jö",
                "as-uid": "7",
                "as-groups": ["a", "b"],
                "as-user-extra": {"x/y": ["z"]},
            },
            [
                *("authorization: Bearer t", "impersonate-extra-x%2fy: z", "impersonate-group: a"),
                *("impersonate-group: b", "impersonate-uid: 7", "impersonate-user: jÃ¶"),
            ],
        ),
    ],
)
def test_a_user_logs_in(write, user, expected):
    write(user=user)
    assert seen() == [*expected, "server: meant"]


def test_a_program_may_give_a_token_and_a_certificate(write, authority):
    certificate, key = (Path(each).read_text() for each in authority.vouch("user"))
    write(user=program({"token": "run", "clientCertificateData": certificate, "clientKeyData": key}))
    assert seen() == ["authorization: Bearer run", "certificate", "server: meant"]


def test_no_secret_goes_to_a_server_without_tls(write):
    write(server="plain")
    assert seen() == ["server: plain"]


def test_a_program_learns_of_the_cluster(write, tmp_path, servers, authority):
    extensions = [{"name": "client.authentication.k8s.io/exec", "extension": {"audience": "caches"}}]
    write(user=program({"token": "run"}, provideClusterInfo=True), cluster={"extensions": extensions})
    seen()
    ca = base64.b64encode(Path(authority.file).read_bytes()).decode()
    cluster = {"server": servers["meant"], "certificate-authority-data": ca, "config": {"audience": "caches"}}
    request = {
        "kind": "ExecCredential",
        "apiVersion": VERSION,
        "spec": {"cluster": cluster, "interactive": False},
    }
    ours, *kubectls = map(json.loads, (tmp_path / "requests").read_text().splitlines())
    assert [ours, *kubectls] == [request] * (1 + len(kubectls))


@pytest.mark.parametrize(("year", "runs"), [(2001, 3), (2999, 1)])
def test_a_program_runs_again_when_its_token_has_expired(write, tmp_path, year, runs):
    write(user=program({"token": "run", "expirationTimestamp": f"{year}-01-01T00:00:00Z"}))
    client = Kubeconfig(kubeconfig_files())
    for _ in range(2):
        trio.run(client.get, "/seen")
    assert len((tmp_path / "requests").read_text().splitlines()) == runs


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        ({"current": "gone"}, "no context 'gone'"),
        ({"cluster": {"insecure-skip-tls-verify": True}}, "remove one"),
        ({"cluster": {"certificate-authority-data": "YQ=="}}, "remove one"),
        ({"user": {"token": "a", "username": "b"}}, "remove one"),
        ({"user": {"token": "two\nlines"}}, "Authorization has a line break or a control character$"),
        ({"user": {"tokenFile": "gone"}}, "No such file"),
        ({"user": program({}, command="./gone", installHint="Ask for it")}, "Ask for it"),
        ({"user": program({"token": "a"}, interactiveMode="Always")}, "needs a terminal"),
        ({"user": program({"token": "a"}, apiVersion=f"{VERSION}beta1")}, "instead of"),
        ({"user": program({})}, "neither a token nor"),
    ],
)
def test_what_kubectl_refuses_is_refused(write, arguments, why):
    write(**arguments)
    with pytest.raises(ValueError, match=why):
        Kubeconfig(kubeconfig_files())
    assert not shutil.which("kubectl") or kubectl().returncode


def test_no_context_is_guessed(write):
    path = write(current="")
    with pytest.raises(ValueError, match="name one with --context"):
        Kubeconfig([path])
    assert Kubeconfig([path], "a").namespace == "default"
