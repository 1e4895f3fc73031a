"""SNS: topics and subscriptions."""

from __future__ import annotations

import base64
import hmac
import json
import secrets
import uuid
from collections.abc import Mapping
from typing import Final

from manage.operations.request import Handlers, Request, tag_handlers
from manage.settings import ACCOUNT
from manage.state import Topic, TopicMessage, TopicSubscription
from manage.topics import TOPIC_NAME, BadEndpoint, check_endpoint, publish, topic_of
from manage.wire.faults import Fault
from manage.wire.model import Values

# What can be set, and its values; none: any. A policy is only kept, for there is no IAM.
TOPIC_ATTRIBUTES: Final = {
    "DisplayName": (),
    "Policy": (),
    "SignatureVersion": ("1", "2"),
    "FifoTopic": ("false",),
}
SUBSCRIPTION_ATTRIBUTES: Final = {"RawMessageDelivery": ("true", "false")}
NO_POLICY: Final = json.dumps({"Version": "2008-10-17", "Statement": []})


def _set(kept: dict[str, str], wanted: Mapping[str, str], offered: Mapping[str, tuple[str, ...]]) -> None:
    for name, value in wanted.items():
        if name.endswith("FeedbackSampleRate") and value == "0":  # Terraform says that it wants none
            continue
        if name not in offered:
            raise _invalid(f"the attribute {name} is not supported: choose from {', '.join(offered)}")
        if offered[name] and value not in offered[name]:
            raise _invalid(f"{name} is {value!r}: choose {' or '.join(offered[name])}")
        kept[name] = value


def _invalid(message: str) -> Fault:
    return Fault("InvalidParameterException", message)


def _topic_arn(request: Request, name: str) -> str:
    return request.arn(name, "", "sns").removesuffix(":")


def _topic(request: Request, parameter: str = "TopicArn") -> Topic:
    name = topic_of(request.text(parameter))
    if name not in request.state.topics:
        raise Fault("NotFoundException", f"there is no topic {request.text(parameter)}")
    return request.state.topics[name]


def create(request: Request) -> Values:
    name = request.text("Name")
    if not TOPIC_NAME.fullmatch(name):
        raise _invalid(f"Name is {name!r}: use up to 256 letters, digits, - and _")
    topic = request.state.topics.setdefault(name, Topic(name))
    _set(topic.attributes, request.arguments.get("Attributes", {}), TOPIC_ATTRIBUTES)
    request.tag("topic", name)
    return {"TopicArn": _topic_arn(request, name)}


def delete(request: Request) -> None:
    name = topic_of(request.text("TopicArn"))
    request.state.topics.pop(name, None)
    request.state.tags.pop(f"topic:{name}", None)


def list_topics(request: Request) -> Values:
    return {"Topics": [{"TopicArn": _topic_arn(request, name)} for name in request.state.topics]}


def attributes(request: Request) -> Values:
    topic = _topic(request)
    return {
        "Attributes": {
            "TopicArn": _topic_arn(request, topic.name),
            "Owner": ACCOUNT,
            "DisplayName": "",
            "Policy": NO_POLICY,
            **topic.attributes,
            "SubscriptionsConfirmed": str(len(topic.subscriptions)),
            "SubscriptionsPending": "0",
        }
    }


def subscribe(request: Request) -> Values:
    topic = _topic(request)
    if request.text("Protocol") not in ("http", "https"):
        raise _invalid("Protocol: choose http or https; besides, each topic has a file in DIR/topics")
    try:
        if check_endpoint(request.text("Endpoint"))[0] != request.text("Protocol"):
            raise _invalid(f"Endpoint must begin with {request.text('Protocol')}://")
    except BadEndpoint as error:
        raise _invalid(f"Endpoint: {error}") from None
    known = next((each for each in topic.subscriptions if each.endpoint == request.text("Endpoint")), None)
    if known is None:
        known = TopicSubscription(str(uuid.uuid4()), request.text("Protocol"), request.text("Endpoint"))
        known.token = secrets.token_hex(32)
        topic.subscriptions.append(known)
        text = f"This endpoint has been subscribed to {_topic_arn(request, topic.name)}."
        request.state.messages.append(
            TopicMessage(str(uuid.uuid4()), topic.name, "", text, request.now_s, known.id)
        )
    _set(known.attributes, request.arguments.get("Attributes", {}), SUBSCRIPTION_ATTRIBUTES)
    return {"SubscriptionArn": f"{_topic_arn(request, topic.name)}:{known.id}"}


def confirm(request: Request) -> Values:
    """For endpoints that are written to confirm. Messages do not wait for it."""
    topic, token = _topic(request), request.text("Token").encode()
    for each in topic.subscriptions:
        if token and hmac.compare_digest(token, each.token.encode()):
            return {"SubscriptionArn": f"{_topic_arn(request, topic.name)}:{each.id}"}
    raise _invalid("Token: it belongs to no subscription of this topic")


def _subscription(request: Request) -> tuple[TopicSubscription, Values]:
    """The one that a request names, and how lists show it."""
    for topic in request.state.topics.values():
        for each, response in zip(topic.subscriptions, _describe(request, topic), strict=True):
            if response["SubscriptionArn"] == request.text("SubscriptionArn"):
                return each, response
    raise Fault("NotFoundException", f"there is no subscription {request.text('SubscriptionArn')}")


def subscription_attributes(request: Request) -> Values:
    subscription, response = _subscription(request)
    usual = {
        "PendingConfirmation": "false",
        "ConfirmationWasAuthenticated": "true",
        "RawMessageDelivery": "false",
    }
    return {"Attributes": response | usual | subscription.attributes}


def _named_attribute(request: Request) -> dict[str, str]:
    return {request.text("AttributeName"): request.text("AttributeValue")}


def set_topic_attribute(request: Request) -> None:
    _set(_topic(request).attributes, _named_attribute(request), TOPIC_ATTRIBUTES)


def set_subscription_attribute(request: Request) -> None:
    _set(_subscription(request)[0].attributes, _named_attribute(request), SUBSCRIPTION_ATTRIBUTES)


def unsubscribe(request: Request) -> None:
    arn, _, number = request.text("SubscriptionArn").rpartition(":")
    topic = request.state.topics.get(topic_of(arn))
    if topic is not None:
        topic.subscriptions = [each for each in topic.subscriptions if each.id != number]


def _describe(request: Request, topic: Topic) -> list[Values]:
    return [
        {
            "SubscriptionArn": f"{_topic_arn(request, topic.name)}:{each.id}",
            "Owner": ACCOUNT,
            "Protocol": each.protocol,
            "Endpoint": each.endpoint,
            "TopicArn": _topic_arn(request, topic.name),
        }
        for each in topic.subscriptions
    ]


def list_subscriptions(request: Request) -> Values:
    topics = request.state.topics.values()
    return {"Subscriptions": [each for topic in topics for each in _describe(request, topic)]}


def send(request: Request) -> Values:
    topic = _topic(request, "TopicArn" if request.text("TopicArn") else "TargetArn")
    arn = _topic_arn(request, topic.name)
    text = request.text("Message")
    if request.text("MessageStructure"):
        try:
            by_protocol = json.loads(text)
            text = str(by_protocol.get("http", by_protocol["default"]))
        except ValueError, KeyError, AttributeError:
            raise _invalid('MessageStructure: the Message must be a JSON object with a "default"') from None
    message_id = publish(request.state, request.now_s, arn, request.text("Subject"), text)
    for name, each in request.arguments.get("MessageAttributes", {}).items():
        value = each.get("StringValue") or base64.b64encode(each.get("BinaryValue", b"")).decode()
        request.state.messages[-1].attributes[name] = {"Type": each["DataType"], "Value": value}
    return {"MessageId": message_id}


HANDLERS: Final[Handlers] = {
    **tag_handlers("topic", lambda request: _topic(request, "ResourceArn").name),
    "SetTopicAttributes": set_topic_attribute,
    "ConfirmSubscription": confirm,
    "GetSubscriptionAttributes": subscription_attributes,
    "SetSubscriptionAttributes": set_subscription_attribute,
    "CreateTopic": create,
    "DeleteTopic": delete,
    "ListTopics": list_topics,
    "GetTopicAttributes": attributes,
    "Subscribe": subscribe,
    "Unsubscribe": unsubscribe,
    "ListSubscriptions": list_subscriptions,
    "ListSubscriptionsByTopic": lambda request: {"Subscriptions": _describe(request, _topic(request))},
    "Publish": send,
}
