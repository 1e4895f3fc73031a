"""An HTTP endpoint that subscribes to a topic."""

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from queue import SimpleQueue


def received_messages(sns, version: str) -> list[dict[str, str]]:
    """The confirmation and two notifications of a new topic with this SignatureVersion."""
    bodies = SimpleQueue()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            bodies.put(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            topic = sns.create_topic(Name=f"v{version}", Attributes={"SignatureVersion": version})["TopicArn"]
            sns.subscribe(TopicArn=topic, Protocol="http", Endpoint=f"http://127.0.0.1:{server.server_port}/")
            sns.publish(TopicArn=topic, Message="grüß\nGott", Subject="greeting")
            sns.publish(TopicArn=topic, Message="no subject")
            return [json.loads(bodies.get(timeout=30)) for _ in range(3)]
        finally:
            server.shutdown()
