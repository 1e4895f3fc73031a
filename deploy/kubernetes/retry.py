"""The retry policy for the Kubernetes API, shared by pods and `grapevine manage`
(docs/reference/kubernetes.md).

A request may take effect although its response is lost, so every request must be safe to repeat.
"""

from __future__ import annotations

import itertools
import logging
import random
from collections.abc import Awaitable, Callable
from typing import Final

import trio

from client.call import Refused

log = logging.getLogger("grapevine.kubernetes")


ATTEMPT_S: Final = 10.0
LIMIT_S: Final = 15.0  # for all attempts; half of a pod's default grace period
BACKOFF_S: Final = 0.2
BACKOFF_MAX_S: Final = 10.0
RETRY_AFTER_MAX_S: Final = 60.0
# An API server that is starting denies valid requests. But a deleted account is denied for ever, and its
# pods must still stop.
DENIED: Final = (401, 403)
DENIALS_MAX: Final = 5
WARN_AT_ATTEMPT: Final = 6
NO_RESPONSE: Final = 0


class ApiError(Refused):
    """A request to Kubernetes failed.

    Args:
        status: the HTTP status, or NO_RESPONSE if there was no usable response.
        retry_after: the Retry-After header. Kubernetes sends whole seconds; other forms are ignored.
    """

    def __init__(self, status: int, text: str, retry_after: str = "") -> None:
        super().__init__(text)
        self.status = status
        self.retry_after_s = min(float(retry_after), RETRY_AFTER_MAX_S) if retry_after.isdecimal() else 0.0

    @property
    def transient(self) -> bool:
        """Whether the same request can succeed later, with the same credentials."""
        return self.status in (NO_RESPONSE, 408, 409, 410, 429) or self.status >= 500

    @property
    def final(self) -> bool:
        """Whether the request itself is rejected, so that neither time nor a new token helps."""
        return not self.transient and self.status != 401


async def with_retries[T](attempt: Callable[[], Awaitable[T]], limit_s: float | None = None) -> T:
    """Calls `attempt` until it succeeds, with exponential backoff and jitter.

    Args:
        attempt: sends the request once, with the current credentials, or raises ApiError.
        limit_s: the time for all attempts, up to infinity; None: LIMIT_S.
    Raises:
        ApiError: the last failure.
    """
    failure = timed_out = ApiError(NO_RESPONSE, "Kubernetes does not answer: the request timed out")
    backoff_s, denials = BACKOFF_S, 0
    with trio.move_on_after(LIMIT_S if limit_s is None else limit_s):
        for number in itertools.count(1):
            try:
                with trio.move_on_after(ATTEMPT_S):
                    return await attempt()
                failure = timed_out
            except ApiError as error:
                failure = error
            denials = denials + 1 if failure.status in DENIED else 0
            if not (failure.transient or 0 < denials < DENIALS_MAX):
                break
            log.log(logging.WARNING if number == WARN_AT_ATTEMPT else logging.DEBUG, "%s; retrying", failure)
            await trio.sleep(failure.retry_after_s + random.uniform(backoff_s / 2, backoff_s))
            backoff_s = min(2 * backoff_s, BACKOFF_MAX_S)
    raise failure
