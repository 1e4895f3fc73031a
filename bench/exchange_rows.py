"""What applications send: the rows of `grapevine bench exchanges`.

Each step of an exchange sends its commands on several connections, and then reads the replies.
"""

from dataclasses import dataclass
from hashlib import sha1
from typing import Final

SPREAD: Final = 0
WHOLE: Final = 1
PASSWORD: Final = "bench-password"
VALUE: Final = "v" * 200
SCRIPT: Final = "return(redis.call('GET',KEYS[1]))"
_SHA: Final = sha1(SCRIPT.encode(), usedforsecurity=False).hexdigest()
_TWENTY: Final = [f"many:#:{number}" for number in range(20)]
_LISTENERS: Final = range(1, 8)


@dataclass(frozen=True, slots=True)
class Step:
    """Commands that go out together.

    Attributes:
        commands: separated by semicolons; `#` stands for the client's number, and `@` for one of the
            exchange's names. Without any, the step reads one reply or message.
        expected: how the last reply begins. None: the command blocks, and a later step reads its reply.
        connection: which of the client's connections is used, from 0.
    """

    commands: str
    expected: str | None
    connection: int = 0


@dataclass(frozen=True, slots=True)
class Exchange:
    """One unit of an application's work.

    Attributes:
        prepare: the steps that run once, unmeasured.
        clients: how many run it side by side.
        reconnects: each exchange has a new connection, which has not logged in.
        name_count: the exchanges take so many names in turn.
    """

    title: str
    steps: tuple[Step, ...]
    database: int = WHOLE
    prepare: tuple[Step, ...] = ()
    clients: int = 8
    reconnects: bool = False
    name_count: int = 1


_SET: Final = Step(f"SET key:# {VALUE}", "+OK")
_GET: Final = Step("GET key:#", VALUE)
_SELECT: Final = Step(f"SELECT {WHOLE}", "+OK")
_COUNT: Final = Step("MULTI; INCR count:#; EXPIRE count:# 60; EXEC", "*2")
_PUSH: Final = Step(f"LPUSH jobs:# {VALUE}", ":1")


def _pipeline(second: str, expected: str) -> Step:
    return Step("; ".join(f"SET item:{number} 1; {second}" for number in range(100)), expected)


EXCHANGES: Final = {
    "get": Exchange("GET", (_GET,), SPREAD, prepare=(_SET,)),
    "mget": Exchange(
        "MGET of 20",
        (Step(f"MGET {' '.join(_TWENTY)}", "*20"),),
        SPREAD,
        prepare=tuple(Step(f"SET {key} {VALUE}", "+OK") for key in _TWENTY),
    ),
    "evalsha": Exchange(
        "EVALSHA",
        (Step(f"EVALSHA {_SHA} 1 key:#", VALUE),),
        prepare=(_SET, Step(f"SCRIPT LOAD {SCRIPT}", _SHA)),
    ),
    "multi": Exchange("MULTI, INCR, EXPIRE, EXEC", (_COUNT,)),
    "multi-spread": Exchange("MULTI, INCR, EXPIRE, EXEC in a sharded database", (_COUNT,), SPREAD),
    "watch": Exchange(
        "WATCH; GET; MULTI, SET, EXEC",
        (Step("WATCH key:#", "+OK"), _GET, Step(f"MULTI; {_SET.commands}; EXEC", "*1")),
        prepare=(_SET,),
    ),
    "pop": Exchange("LPUSH; BRPOP of a ready job", (_PUSH, Step("BRPOP jobs:# 30", "*2"))),
    "waiting-pop": Exchange(
        "BRPOP that waits; LPUSH",
        (Step("BRPOP jobs:# 30", None, connection=1), _PUSH, Step("", "*2", connection=1)),
    ),
    "stream": Exchange(
        "XADD; XREADGROUP BLOCK",
        (
            Step(f"XADD events:# MAXLEN ~ 100 * job {VALUE}", ""),
            Step("XREADGROUP GROUP workers one COUNT 1 BLOCK 30000 NOACK STREAMS events:# >", "*1"),
        ),
        prepare=(Step("DEL events:#; XGROUP CREATE events:# workers $ MKSTREAM", "+OK"),),
    ),
    "publish": Exchange(
        "PUBLISH to seven subscribers",
        (Step(f"PUBLISH news {VALUE}", ":"), *(Step("", "*3", number) for number in _LISTENERS)),
        prepare=tuple(Step("SUBSCRIBE news", "*3", number) for number in _LISTENERS),
        clients=1,
    ),
    "result": Exchange(
        "SUBSCRIBE; MULTI, SETEX, PUBLISH, EXEC; UNSUBSCRIBE",
        (
            Step("SUBSCRIBE result:@", "*3", connection=1),
            Step(f"MULTI; SETEX result:@ 60 {VALUE}; PUBLISH result:@ {VALUE}; EXEC", "*2"),
            Step("", "*3", connection=1),
            Step("UNSUBSCRIBE result:@", "*3", connection=1),
        ),
        clients=1,
        name_count=400,
    ),
    "writes": Exchange(
        "a pipeline of 100 times SET, SET", (_pipeline("SET news 1", "+OK"),), SPREAD, clients=1
    ),
    "announced": Exchange(
        "a pipeline of 100 times SET, PUBLISH", (_pipeline("PUBLISH changes 1", ":0"),), SPREAD, clients=1
    ),
    "scan": Exchange(
        "SCAN COUNT 100",
        (Step("SCAN 0 COUNT 100", "*2"),),
        SPREAD,
        prepare=(Step("MSET " + " ".join(f"scanned:#:{number} v" for number in range(1_250)), "+OK"),),
    ),
    "select": Exchange("SELECT; GET", (_SELECT, _GET), prepare=(_SET,)),
    "connect": Exchange(
        "connect; AUTH; SELECT; GET; close",
        (Step(f"AUTH {PASSWORD}", "+OK"), _SELECT, _GET),
        prepare=(_SET,),
        clients=1,
        reconnects=True,
    ),
}
