"""Delivers SNS messages to a file in DIR/topics, and to HTTP and HTTPS endpoints that subscribed.

    publish ──> ManagerState.messages, on disk ──> TopicDelivery ──> file, endpoints ──> deleted

A message that was being delivered when the manager ended is delivered again.
"""

from __future__ import annotations

import ipaddress
import json
import logging
import re
import socket
import uuid
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote, urlencode, urlsplit

import urllib3

from manage.message_signatures import CERTIFICATE_PATH, Signer
from manage.state import ManagerState, Topic, TopicMessage, TopicSubscription

log = logging.getLogger("grapevine.manage")

WAITING_MAX: Final = 1_000
PATIENCE_S: Final = 5.0
TRIES: Final = 3
_PRIVATE: Final = tuple(map(ipaddress.ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")))
TOPIC_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,256}")


def topic_of(arn: str) -> str:
    """`arn:aws:sns:local:000000000000:alerts`; '' when it names no topic."""
    parts = arn.split(":")
    is_topic = len(parts) == 6 and parts[2] == "sns" and TOPIC_NAME.fullmatch(parts[5])
    return parts[5] if is_topic else ""


def publish(
    state: ManagerState, now_s: float, arn: str, subject: str, message: str | Mapping[str, Any]
) -> str:
    """Sends a message to a topic, which is made if it is not there. Its id; '' when the ARN names no
    topic."""
    name = topic_of(arn)
    if not name:
        return ""
    state.topics.setdefault(name, Topic(name))
    text = message if isinstance(message, str) else json.dumps(message)
    made = TopicMessage(str(uuid.uuid4()), name, subject, text, now_s)
    state.messages.append(made)
    del state.messages[:-WAITING_MAX]
    return made.id


class BadEndpoint(ValueError):
    """An endpoint is not allowed. The message gives the reason."""


def check_endpoint(url: str) -> tuple[str, str, int, str]:
    """Scheme, host, port and path of an address that messages may go to. Raises BadEndpoint."""
    try:
        parts = urlsplit(url)
        port = parts.port or (443 if parts.scheme == "https" else 80)
    except ValueError:
        raise BadEndpoint(f"{url!r} is not a URL") from None
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise BadEndpoint(f"{url!r}: write it as http://host:port/path, or with https")
    return parts.scheme, parts.hostname, port, (parts.path or "/") + f"?{parts.query}" * bool(parts.query)


def may_reach(address: str, scheme: str = "http") -> bool:
    """Loopback and private addresses, and public ones with TLS. Never link-local: cloud metadata is there."""
    found = ipaddress.ip_address(address)
    return (
        found.is_loopback
        or any(found in each for each in _PRIVATE)
        or (scheme == "https" and found.is_global)
    )


class TopicDelivery:
    """Delivers messages, in a thread of its own.

    Args:
        directory: where each topic has a file.
        url: where subscribers reach the manager.
    """

    def __init__(self, directory: Path, arn_of: str, url: str) -> None:
        self.signer = Signer(directory / "signing.pem")
        self._url = url
        self._directory = directory
        self._arn_of = arn_of  # of a topic, without its name
        self._tries: dict[tuple[str, str], int] = {}

    def deliver(self, message: TopicMessage, topic: Topic | None) -> bool:
        """Returns whether every subscriber has the message or has used up its retries.

        Raises:
            OSError: the file cannot be written.
        """
        if topic is None:  # deleted meanwhile
            return True
        notice = self._notice(message)
        if not message.confirms and (message.id, "") not in self._tries:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            with (self._directory / f"{topic.name[:249]}.jsonl").open("a") as file:  # at most 255 bytes
                file.write(json.dumps(notice) + "\n")
            self._tries[message.id, ""] = TRIES
        receivers = [each for each in topic.subscriptions if message.confirms in ("", each.id)]
        done = all([self._post(message, topic, each) for each in receivers])  # noqa: C419  each is asked
        if done:
            self._tries = {key: count for key, count in self._tries.items() if key[0] != message.id}
        return done

    def _notice(self, message: TopicMessage) -> dict[str, Any]:
        sent = datetime.fromtimestamp(message.at_s, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3] + "Z"
        return {
            "Type": "SubscriptionConfirmation" if message.confirms else "Notification",
            "MessageId": message.id,
            "TopicArn": self._arn_of + message.topic,
            "Subject": message.subject,
            "Message": message.text,
            "Timestamp": sent,
            **({"MessageAttributes": message.attributes} if message.attributes else {}),
        }

    def _signed(self, message: TopicMessage, topic: Topic, subscription: TopicSubscription) -> dict[str, Any]:
        notice = self._notice(message)
        if not message.subject:  # libraries disagree on whether an empty one is signed
            del notice["Subject"]
        if message.confirms:
            link = {
                "Action": "ConfirmSubscription",
                "TopicArn": notice["TopicArn"],
                "Token": subscription.token,
            }
            notice |= {
                "Token": subscription.token,
                "SubscribeURL": f"{self._url}/subscription?{urlencode(link)}",
            }
        else:
            link = {"Action": "Unsubscribe", "SubscriptionArn": f"{notice['TopicArn']}:{subscription.id}"}
            notice["UnsubscribeURL"] = f"{self._url}/subscription?{urlencode(link)}"
        notice["SignatureVersion"] = topic.attributes.get("SignatureVersion", "1")
        notice["SigningCertURL"] = self._url + CERTIFICATE_PATH
        return notice | {"Signature": self.signer.signature(notice)}

    def _post(self, message: TopicMessage, topic: Topic, subscription: TopicSubscription) -> bool:
        """Whether no further try is due."""
        url = subscription.endpoint
        tried = self._tries.get((message.id, url), 0)
        if tried >= TRIES:
            return True
        self._tries[message.id, url] = tried + 1
        try:
            status = _send(subscription, self._signed(message, topic, subscription))
        except (OSError, UnicodeError, urllib3.exceptions.HTTPError, BadEndpoint) as error:
            log.warning("topic %s: delivery to %s failed: %s", message.topic, url, error)
            return tried + 1 >= TRIES
        if status >= 300:
            log.warning("topic %s: %s answers a message with status %d", message.topic, url, status)
            return tried + 1 >= TRIES
        self._tries[message.id, url] = TRIES
        return True


def _send(subscription: TopicSubscription, notice: Mapping[str, Any]) -> int:
    """The status of the answer. It connects to the address that was checked, and follows no redirection."""
    scheme, host, port, path = check_endpoint(subscription.endpoint)
    address = str(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0][4][0])
    if not may_reach(address, scheme):
        raise BadEndpoint(f"{address} is neither this machine nor in a private network")
    login, _, named = urlsplit(subscription.endpoint).netloc.rpartition("@")
    headers = urllib3.make_headers(basic_auth=unquote(login) or None, basic_auth_encoding="utf-8") | {
        "Host": named,
        "Content-Type": "text/plain; charset=UTF-8",
        "x-amz-sns-message-type": notice["Type"],
        "x-amz-sns-message-id": notice["MessageId"],
        "x-amz-sns-topic-arn": notice["TopicArn"],
    }
    body = json.dumps(notice)
    if notice["Type"] == "Notification":
        headers["x-amz-sns-subscription-arn"] = f"{notice['TopicArn']}:{subscription.id}"
        if subscription.attributes.get("RawMessageDelivery") == "true":
            headers["x-amz-sns-rawdelivery"], body = "true", notice["Message"]
    with urllib3.PoolManager(server_hostname=host, timeout=PATIENCE_S, retries=False) as pools:
        pool = pools.connection_from_host(address, port, scheme)
        with pool.urlopen(
            "POST", path, body.encode(), headers, redirect=False, preload_content=False
        ) as answer:
            return answer.status
