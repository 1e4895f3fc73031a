"""A proxy in front of a real API server, which misbehaves on purpose (faults.py)."""

from __future__ import annotations

import json
import ssl
import threading

import httpx

from tests.kubernetes.api import Handler, Server


class Front(Server):
    """It checks a token of its own, because the API server honours a revoked one for ten more seconds.

    It also answers a port-forward to a pod that exists, because there is no kubelet.

    Attributes:
        admin: a client of the API server behind it.
    """

    def __init__(self, plane, tls: ssl.SSLContext) -> None:
        self.admin = httpx.Client(
            base_url=f"https://localhost:{plane.port}", verify=ssl.create_default_context(cafile=plane.ca),
            headers={"Authorization": f"Bearer {plane.tokens['admin']}"}, trust_env=False, timeout=60,
        )  # fmt: skip
        self.relaying = threading.Lock()
        super().__init__(None, tls=tls)
        self.RequestHandlerClass = _Relay

    def close(self) -> None:
        self.shutdown()
        self.server_close()
        with self.relaying:  # a request that its client has abandoned
            self.admin.close()


class _Relay(Handler):
    server: Front

    def serve(self):
        status, content = self.execute()
        if status == 200 and "/portforward?" in self.path:
            self._forward()
        else:
            self.reply(status, content, {})

    def execute(self):
        if self.headers["Authorization"] != f"Bearer {self.server.token}":
            return 401, b"Unauthorized"
        with self.server.relaying:
            if self.server.admin.is_closed:
                return 503, b""
            response = self.server.admin.request(
                self.command,
                self.path.partition("/portforward?")[0],
                content=json.dumps(self.body) if self.body else None,
                headers={"Content-Type": self.headers.get("Content-Type", "")},
            )
        return response.status_code, response.content
