"""An API server on loopback for an unmodified kubectl: what apply, get, delete, wait and rollout ask for."""

from __future__ import annotations

import base64
import copy
import hashlib
import json
import ssl
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

from tests.kubernetes.objects import Key, Object, Refused, Store, ready

KINDS = {
    "v1": {
        "pods": "Pod", "services": "Service", "configmaps": "ConfigMap", "secrets": "Secret",
        "serviceaccounts": "ServiceAccount", "persistentvolumeclaims": "PersistentVolumeClaim",
        "events": "Event", "nodes": "Node",
    },
    "apps/v1": {"statefulsets": "StatefulSet"},
    "policy/v1": {"poddisruptionbudgets": "PodDisruptionBudget"},
    "networking.k8s.io/v1": {"networkpolicies": "NetworkPolicy"},
    "rbac.authorization.k8s.io/v1": {
        "clusterroles": "ClusterRole", "clusterrolebindings": "ClusterRoleBinding",
        "roles": "Role", "rolebindings": "RoleBinding",
    },
}  # fmt: skip
OF_ALL = ("ClusterRole", "ClusterRoleBinding", "Node")
VERBS = ["create", "delete", "get", "list", "patch", "update", "watch"]
APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


class Server(ThreadingHTTPServer):
    """Serves a store until `shutdown`.

    Attributes:
        faults: an iterator with a fault (faults.py) or None for each coming request.
        token: the only valid one; '': any.
        requests: the method and path of each so far.
    """

    daemon_threads = True

    def __init__(self, store: Store, host: str = "127.0.0.1", tls: ssl.SSLContext | None = None) -> None:
        super().__init__((host, 0), Handler)
        if tls is not None:
            # The handshake runs in the connection's thread: a client that abandons it must not block accept.
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.store = store
        self.faults, self.token, self.requests = iter(()), "", []
        self.url = f"http://{host}:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Server

    def log_message(self, *_args):
        pass

    def handle(self):
        with suppress(ConnectionError, ssl.SSLError):  # the client has given up
            super().handle()

    def _handle(self):
        self.body = json.loads(self.rfile.read(int(self.headers.get("Content-Length") or 0)) or "{}")
        self.server.requests.append(f"{self.command} {self.path}")
        (next(self.server.faults, None) or type(self).serve)(self)

    do_GET = do_POST = do_PATCH = do_PUT = do_DELETE = _handle

    def serve(self):
        answer = self.execute()
        if answer is None:
            return
        code = answer["code"] if answer.get("kind") == "Status" else 200
        if code == 200 and "/portforward?" in self.path:
            self._forward()
        else:
            self.reply(code, json.dumps(answer).encode(), {})

    def execute(self):
        try:
            if self.server.token and self.headers["Authorization"] != f"Bearer {self.server.token}":
                raise Refused(401, "Unauthorized", "Unauthorized")
            return self._route()
        except Refused as error:
            return {
                "kind": "Status", "apiVersion": "v1", "status": "Failure",
                "code": error.code, "reason": error.reason, "message": str(error),
            }  # fmt: skip

    def reply(self, code, body, headers):
        self.send_response(code)
        for name, value in {
            "Content-Type": "application/json",
            "Content-Length": len(body),
            **headers,
        }.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)

    def _forward(self):
        """Only the WebSocket handshake and the first message of a port-forward."""
        key = self.headers["Sec-WebSocket-Key"] + "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"  # RFC 6455
        accept = base64.b64encode(hashlib.sha1(key.encode()).digest()).decode()
        self.reply(
            101, b"", {"Upgrade": "websocket", "Connection": "Upgrade", "Sec-WebSocket-Accept": accept}
        )
        self.wfile.write(b"\x82\x03\0" + int(self.path.rpartition("=")[2]).to_bytes(2, "little"))
        self.rfile.read(1)
        self.close_connection = True

    def _route(self):
        target = urlsplit(self.path)
        path, query = target.path.strip("/").split("/"), {k: v[0] for k, v in parse_qs(target.query).items()}
        body, store = self.body, self.server.store
        if path == ["version"]:
            major, minor = store.kubernetes.split(".")
            return {"major": major, "minor": minor, "gitVersion": f"v{store.kubernetes}.0"}
        if path == ["api"]:
            return {"kind": "APIVersions", "versions": ["v1"]}
        if path == ["apis"]:
            groups = [(group.split("/")[0], group) for group in KINDS if "/" in group]
            versions = [{"groupVersion": each, "version": "v1"} for _, each in groups]
            return {
                "kind": "APIGroupList", "apiVersion": "v1",
                "groups": [
                    {"name": name, "versions": [one], "preferredVersion": one}
                    for (name, _), one in zip(groups, versions, strict=True)
                ],
            }  # fmt: skip
        group, rest = (path[1], path[2:]) if path[0] == "api" else ("/".join(path[1:3]), path[3:])
        if group not in KINDS:
            raise Refused(404, "NotFound", f"there is no {self.path}")
        if not rest:
            return self._resources(group)
        space = ""
        if rest[0] == "namespaces" and len(rest) > 2:
            space, rest = rest[1], rest[2:]
        if rest[0] == "namespaces":
            return {"kind": "Namespace", "apiVersion": "v1", "metadata": {"name": rest[-1]}}
        if rest[2:] == ["scale"]:
            return self._scale((KINDS[group][rest[0]], space, rest[1]), body)
        kind, name = KINDS[group].get(rest[0]), rest[1] if len(rest) > 1 else ""
        if kind is None:
            raise Refused(404, "NotFound", f"there is no {rest[0]} in {group}")
        with store.changed:
            return self._act((kind, space, name), group, query, body)

    def _resources(self, group):
        found = [
            {
                "name": plural, "singularName": kind.lower(), "kind": kind, "verbs": VERBS,
                "namespaced": kind not in OF_ALL,
            }
            for plural, kind in KINDS[group].items()
        ]  # fmt: skip
        if group == "apps/v1":
            found.append(
                {
                    "name": "statefulsets/scale", "singularName": "", "kind": "Scale", "namespaced": True,
                    "group": "autoscaling", "version": "v1", "verbs": ["get", "patch", "update"],
                }
            )  # fmt: skip
        return {"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group, "resources": found}

    def _scale(self, key: Key, body: Object) -> Object:
        """What kubectl scale speaks with."""
        store = self.server.store
        with store.changed:
            if self.command != "GET":
                replicas = body["spec"]["replicas"]
                store.edit(key, lambda item: item["spec"].update(replicas=replicas))
            item = store.objects[key]
        return {
            "kind": "Scale", "apiVersion": "autoscaling/v1",
            "metadata": {"name": key[2], "namespace": key[1]},
            "spec": {"replicas": item["spec"]["replicas"]},
        }  # fmt: skip

    def _act(self, key: Key, group: str, query: dict[str, str], body: Object) -> Object | None:
        store = self.server.store
        kind, space, name = key
        applies = "apply-patch" in self.headers.get("Content-Type", "")
        if self.command == "POST" or (applies and key not in store.objects):
            return store.create(space, body)
        if query.get("watch") in ("1", "true"):
            return self._watch(key, query)
        if not name:
            items = [each for each in store.all(kind, space) if _matches(each, query)]
            if "as=Table" in self.headers.get("Accept", ""):
                return _table(items)
            version = {"resourceVersion": str(len(store.events))}
            return {"kind": f"{kind}List", "apiVersion": group, "metadata": version, "items": items}
        if key not in store.objects:
            raise Refused(404, "NotFound", f'{kind} "{name}" not found')
        if self.command == "DELETE":
            if body.get("preconditions", {}).get("uid") not in (None, store.objects[key]["metadata"]["uid"]):
                raise Refused(409, "Conflict", "the object has another uid")
            grace_s = body.get("gracePeriodSeconds")
            return store.delete(key, grace_s)
        if self.command == "PATCH":
            return store.replace(key, _patched(store, store.objects[key], body))
        item = store.objects[key]
        return _table([item]) if "as=Table" in self.headers.get("Accept", "") else item

    def _watch(self, key, query):
        """Says what happens from a version on. Leaves the lock to others while it waits."""
        store = self.server.store
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Connection", "close")
        self.end_headers()
        self.close_connection = True
        at = int(query.get("resourceVersion") or 0)
        ends_s = time.monotonic() + float(query.get("timeoutSeconds", 300))
        try:
            while time.monotonic() < ends_s:
                for version, what, of, item in store.events[at:]:
                    at = version
                    if of[:2] == key[:2] and key[2] in ("", of[2]) and _matches(item, query):
                        self.wfile.write(json.dumps({"type": what, "object": item}).encode() + b"\n")
                        self.wfile.flush()
                store.changed.wait(0.5)
        except OSError:
            pass  # kubectl has seen enough


def _patched(store: Store, old: Object, body: Object) -> Object:
    """kubectl apply tells what it applied as a whole, so lists need not be merged by their keys."""
    new = copy.deepcopy(old)
    applied = (body.get("metadata", {}).get("annotations") or {}).get(APPLIED)
    if applied is None:
        _merge(new, body)
    else:
        whole = json.loads(applied)
        new.update({part: value for part, value in whole.items() if part not in ("metadata", "status")})
        new["metadata"]["annotations"] = {**whole["metadata"].get("annotations", {}), APPLIED: applied}
        if old["kind"] == "StatefulSet":
            kept = ("updateStrategy", "podManagementPolicy", "replicas")
            new["spec"] = {**{each: old["spec"][each] for each in kept}, **new["spec"]}
    store.check(new)
    return new


def _merge(into, patch):
    for name, value in patch.items():
        if value is None:
            into.pop(name, None)
        elif isinstance(value, dict) and isinstance(into.get(name), dict):
            _merge(into[name], value)
        elif not name.startswith("$"):
            into[name] = value


def _matches(item, query):
    labels = item["metadata"].get("labels", {})
    wanted = [each.split("=") for each in query.get("labelSelector", "").split(",") if each]
    name = query.get("fieldSelector", "").removeprefix("metadata.name=")
    return name in ("", item["metadata"]["name"]) and all(labels.get(k) == v for k, *_, v in wanted)


def _table(items):
    def row(item):
        state = "yes" if item["kind"] != "Pod" or ready(item) else "no"
        meta = {"kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": item["metadata"]}
        return {"cells": [item["metadata"]["name"], state], "object": meta}

    columns = [{"name": each, "type": "string", "format": "", "priority": 0} for each in ("Name", "Ready")]
    return {
        "kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": {},
        "columnDefinitions": columns, "rows": list(map(row, items)),
    }  # fmt: skip
