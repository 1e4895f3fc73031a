"""The expressions of FT.AGGREGATE, compiled to closures over a row."""

from __future__ import annotations

import calendar
import math
import operator
import re
import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from node.engine.memory.checkpoints import with_checkpoints
from node.engine.requests.queries import QueryMemory
from node.engine.requests.reply import CommandError
from node.search.json_scalars import JsonScalar
from node.search.words import NUMBER, Parameters, Scanner, quoted, to_number

# None is a missing value or JSON's null; a tuple is the result of TOLIST or split.
type Value = "float | bytes | tuple[Value, ...] | None"
type Row = dict[bytes, Value]
type Expression = Callable[[Row], Value]

OPERANDS_MAX: Final = 512  # in all expressions of a request
STRING_BYTES_MAX: Final = 65_536
PIECES_MAX: Final = 1_024  # of split and format, which run in one step
_EARTH_RADIUS_M: Final = 6372797.560856  # as in the GEO commands
_ID_DIGITS_MAX: Final = 40  # 128 bits
_TIME_BYTES_MAX: Final = 64
_TIME_FORMAT: Final = re.compile(rb"(?:[ -$&-~]|%[A-Za-z%])*")  # without widths, which could be huge


def number_text(number: float) -> bytes:
    """A number in a reply: an integer in full, any other with 12 significant digits."""
    return b"%d" % number if number.is_integer() and abs(number) < 2**63 else b"%.12g" % number


def as_number(value: Value) -> float | None:
    """The number that a value is or spells, if any."""
    if isinstance(value, float):
        return value
    if isinstance(value, JsonScalar):
        return float(value.number)
    return to_number(value) if isinstance(value, bytes) else None


def _as_text(value: Value) -> bytes | None:
    if isinstance(value, bytes):
        return bytes(value)  # a JsonScalar becomes a string
    return number_text(value) if isinstance(value, float) else None


def _typed(function: Callable[..., Any], *converters: Callable[[Value], Value]) -> Callable[..., Value]:
    """Converts the arguments, all further ones like the last. If that fails, the result is missing."""

    def call(*values: Value) -> Value:
        last = len(converters) - 1
        arguments = [converters[min(at, last)](value) for at, value in enumerate(values)]
        if None in arguments:
            return None
        try:
            result = function(*arguments)
        except ValueError, OverflowError, OSError:  # outside the function's domain
            return None
        return result if isinstance(result, bytes) else float(result)

    return call


def _arithmetic(function: Callable[..., float]) -> Callable[..., Value]:
    """Like C, it returns NaN or infinity where Python raises."""

    def call(*values: Value) -> Value:
        numbers = list(map(as_number, values))
        try:
            return None if None in numbers else float(function(*numbers))
        except ValueError, ZeroDivisionError:
            return math.nan
        except OverflowError:
            return math.inf

    return call


def _is_digits(value: Value) -> bool:
    return isinstance(value, bytes) and len(value) <= _ID_DIGITS_MAX and value.removeprefix(b"-").isdigit()


def _comparison(compare: Callable[[Any, Any], bool]) -> Callable[[Value, Value], Value]:
    def call(left: Value, right: Value) -> Value:
        if not isinstance(left, (float, bytes)) or not isinstance(right, (float, bytes)):
            return float(compare(0, 0 if left == right else math.nan))  # equal, or unordered
        if isinstance(left, JsonScalar) and isinstance(right, JsonScalar):
            return float(compare(left.number, right.number))
        if type(left) is type(right):
            return float(compare(left, right))
        if _is_digits(left) and _is_digits(right):  # a long id in quotes must not be rounded
            return float(compare(int(left), int(right)))
        numbers = as_number(left), as_number(right)
        return float(compare(_as_text(left), _as_text(right)) if None in numbers else compare(*numbers))

    return call


def _check_length(what: str, *texts: bytes) -> None:
    if sum(map(len, texts)) > STRING_BYTES_MAX:
        raise CommandError(f"ERR {what} exceeds {STRING_BYTES_MAX} bytes")


def _concat(*parts: bytes) -> bytes:
    _check_length("the result of concat", *parts)
    return b"".join(parts)


def _format(pattern: Value, *values: Value) -> Value:
    """Each `%s` takes the next value, and `%%` is a percent sign."""
    if (text := _as_text(pattern)) is None:
        return None
    _check_length("the pattern of format", text)
    if text.count(b"%") > PIECES_MAX:
        raise CommandError(f"ERR the pattern of format has more than {PIECES_MAX} percent signs")
    parts, unused = re.split(rb"%(.?)", text, flags=re.DOTALL), list(reversed(values))
    for at in range(1, len(parts), 2):
        if parts[at] == b"s":
            if not unused:
                raise CommandError("ERR Not enough arguments for format")
            value = _as_text(unused.pop())
            parts[at] = b"(null)" if value is None else value
        elif parts[at] != b"%":
            raise CommandError(f"ERR Unknown format specifier {quoted(b'%' + parts[at])}: use %s or %%")
    _check_length("the result of format", *parts)
    return b"".join(parts)


def _split(value: Value, separators: Value = b",", trimmed: Value = b" ") -> Value:
    """Cuts at each byte of `separators`, strips the bytes of `trimmed`, and leaves out empty pieces."""
    text, cuts, strips = _as_text(value), _as_text(separators), _as_text(trimmed)
    if text is None or cuts is None or strips is None:
        return None
    _check_length("the text of split", text, cuts, strips)
    cut, strips = cuts[:1], bytes(set(strips))
    pieces = text.translate(bytes.maketrans(cuts, cut * len(cuts))).split(cut, PIECES_MAX) if cut else [text]
    return tuple(filter(None, (piece.strip(strips) for piece in pieces[:PIECES_MAX])))


def _to_number(value: Value) -> Value:
    if (number := as_number(value)) is None and isinstance(value, bytes):
        raise CommandError(f"ERR to_number: cannot convert string {quoted(value)}")
    return number


def _substring(text: bytes, offset: float, length: float) -> bytes:
    return text[int(offset) :][: int(length)] if offset >= -len(text) else b""


def _time_format(pattern: bytes) -> str:
    if len(pattern) > _TIME_BYTES_MAX or not _TIME_FORMAT.fullmatch(pattern):
        raise CommandError(
            f"ERR the time format {quoted(pattern)} must be at most 64 ASCII characters, without widths"
        )
    return re.sub(
        "%.", lambda code: {"%F": "%Y-%m-%d", "%T": "%H:%M:%S"}.get(code[0], code[0]), pattern.decode()
    )


def _format_time(seconds: float, pattern: bytes = b"%FT%TZ") -> bytes:
    return time.strftime(_time_format(pattern), time.gmtime(seconds)).encode()


def _parse_time(text: bytes, pattern: bytes) -> float:
    try:
        parsed = time.strptime(text[:256].decode(), _time_format(pattern))
    except re.error:
        raise CommandError(f"ERR the time format {quoted(pattern)} repeats a conversion") from None
    return calendar.timegm(parsed) - (parsed.tm_gmtoff or 0)


def _calendar(part: Callable[[time.struct_time], int]) -> Callable[..., Value]:
    return _typed(lambda seconds: part(time.gmtime(seconds)), as_number)


def _geodistance(*values: Value) -> Value:
    """The metres between two points. Each is "longitude,latitude", or two numbers."""
    parts: list[Value] = []
    for value in values:
        parts += value[:128].replace(b",", b" ").split() if isinstance(value, bytes) else [value]
    angles = [math.radians(each) for each in map(as_number, parts) if each is not None and abs(each) <= 180]
    if not len(angles) == len(parts) == 4:
        return None
    east, north, other_east, other_north = angles
    across = math.cos(north) * math.cos(other_north) * math.sin((other_east - east) / 2) ** 2
    haversine = min(1, max(0, math.sin((other_north - north) / 2) ** 2 + across))
    return round(2 * _EARTH_RADIUS_M * math.asin(math.sqrt(haversine)), 2)


# By name: the least and the most arguments, and the function.
FUNCTIONS: Final[dict[bytes, tuple[int, int, Callable[..., Value]]]] = {
    b"exists": (1, 1, lambda value: float(value is not None)),
    b"abs": (1, 1, _arithmetic(abs)),
    b"ceil": (1, 1, _arithmetic(lambda x: math.ceil(x) if math.isfinite(x) else x)),
    b"floor": (1, 1, _arithmetic(lambda x: math.floor(x) if math.isfinite(x) else x)),
    b"log": (1, 1, _arithmetic(lambda x: math.log(x) if x else -math.inf)),
    b"log2": (1, 1, _arithmetic(lambda x: math.log2(x) if x else -math.inf)),
    b"exp": (1, 1, _arithmetic(math.exp)),
    b"sqrt": (1, 1, _arithmetic(math.sqrt)),
    b"upper": (1, 1, _typed(bytes.upper, _as_text)),
    b"lower": (1, 1, _typed(bytes.lower, _as_text)),
    b"strlen": (1, 1, _typed(len, _as_text)),
    b"startswith": (2, 2, _typed(bytes.startswith, _as_text)),
    b"contains": (2, 2, _typed(bytes.count, _as_text)),
    b"substr": (3, 3, _typed(_substring, _as_text, as_number)),
    b"concat": (1, 50, _typed(_concat, _as_text)),
    b"format": (1, 50, _format),
    b"split": (1, 3, _split),
    b"to_number": (1, 1, _to_number),
    b"to_str": (1, 1, _as_text),
    b"case": (3, 3, lambda condition, then, otherwise: (then if condition() else otherwise)()),
    b"geodistance": (2, 4, _geodistance),
    b"timefmt": (1, 2, _typed(_format_time, as_number, _as_text)),
    b"parsetime": (2, 2, _typed(_parse_time, _as_text)),
    b"minute": (1, 1, _calendar(lambda t: calendar.timegm((*t[:5], 0)))),
    b"hour": (1, 1, _calendar(lambda t: calendar.timegm((*t[:4], 0, 0)))),
    b"day": (1, 1, _calendar(lambda t: calendar.timegm((*t[:3], 0, 0, 0)))),
    b"month": (1, 1, _calendar(lambda t: calendar.timegm((*t[:2], 1, 0, 0, 0)))),
    b"year": (1, 1, _calendar(lambda t: t.tm_year)),
    b"dayofweek": (1, 1, _calendar(lambda t: (t.tm_wday + 1) % 7)),
    b"dayofmonth": (1, 1, _calendar(lambda t: t.tm_mday)),
    b"dayofyear": (1, 1, _calendar(lambda t: t.tm_yday - 1)),
    b"monthofyear": (1, 1, _calendar(lambda t: t.tm_mon - 1)),
}

_POWER: Final = 6
# By symbol: the precedence and the function.
OPERATORS: Final[dict[bytes, tuple[int, Callable[[Value, Value], Value]]]] = {
    b"||": (1, lambda left, right: float(bool(left or right))),
    b"&&": (2, lambda left, right: float(bool(left and right))),
    b"==": (3, _comparison(operator.eq)),
    b"!=": (3, _comparison(operator.ne)),
    b"<=": (3, _comparison(operator.le)),
    b">=": (3, _comparison(operator.ge)),
    b"<": (3, _comparison(operator.lt)),
    b">": (3, _comparison(operator.gt)),
    b"+": (4, _arithmetic(operator.add)),
    b"-": (4, _arithmetic(operator.sub)),
    b"*": (5, _arithmetic(operator.mul)),
    b"/": (5, _arithmetic(operator.truediv)),
    b"%": (5, _arithmetic(math.fmod)),
    b"^": (_POWER, _arithmetic(lambda x, y: math.inf if x == 0 and y < 0 else math.pow(x, y))),
}
_OPERATOR: Final = re.compile(b"|".join(map(re.escape, OPERATORS)))
_DECIDED_BY: Final = {b"||": True, b"&&": False}  # this left operand skips the right one, which may fail
_negate: Final = _arithmetic(operator.neg)


def _apply(function: Callable[..., Value], arguments: list[Expression], row: Row) -> Value:
    """A row takes one step, so long texts need checkpoints, and their copies must be counted."""
    values, memory = [], None
    for argument in arguments:
        values.append(value := argument(row))
        if isinstance(value, bytes) and len(value) > STRING_BYTES_MAX:
            next(with_checkpoints([value], len(value)))
            if all(value is not stored for stored in row.values()):
                memory = memory or QueryMemory()
                memory.add(len(value))
    return function(*values)


class ExpressionParser(Scanner):
    """Compiles the expressions of one request.

    Args:
        resolve: called for each `@name`; returns whether rows have this property.
        is_loaded: whether a property comes from the key, and not from a stage.
    """

    def __init__(
        self, parameters: Parameters, resolve: Callable[[bytes], bool], is_loaded: Callable[[bytes], bool]
    ) -> None:
        super().__init__(b"", "", parameters)
        self._resolve = resolve
        self._is_loaded = is_loaded
        self._operands = 0

    def parse(self, position: int) -> Expression:
        """Compiles the argument at this position, or raises a CommandError that names the offset."""
        self.text, self.subject = self.parameters.args[position], f"argument {position}"
        self.move_to(0)
        expression = self._binary(0, 0)
        if self.at < len(self.text):
            raise self.error("expected an operator")
        return expression

    def _binary(self, depth: int, lowest: int) -> Expression:
        first = self._operand(depth)
        rest = []
        while (symbol := _OPERATOR.match(self.text, self.at)) and OPERATORS[symbol[0]][0] >= lowest:
            precedence, function = OPERATORS[symbol[0]]
            self.move_to(symbol.end())
            right = self._binary(depth + 1, min(precedence + 1, _POWER))
            rest.append((function, right, _DECIDED_BY.get(symbol[0])))

        def chain(row: Row) -> Value:  # a loop, so that a long chain needs no deep stack
            value = first(row)
            for apply, operand, decided_by in rest:
                value = apply(value, None if bool(value) is decided_by else operand(row))
            return value

        return chain if rest else first

    def _operand(self, depth: int) -> Expression:
        self.check_depth(depth)
        self._operands += 1
        if self._operands > OPERANDS_MAX:
            raise self.error(f"the expressions of a request have at most {OPERANDS_MAX} operands")
        start = self.at
        if self.accept(b"@"):
            name = self.name("a property's name")
            if not self._resolve(name):
                raise self.error(f"Property {quoted(name)} not loaded nor in pipeline", start)
            return lambda row: row.get(name)
        if self.accept(b"("):
            inner = self._binary(depth + 1, 0)
            self.expect(b")")
            return inner
        constant = float(digits) if (digits := self.match(NUMBER)) else self.literal()
        if constant is not None:
            return lambda _row: constant
        if self.accept(b"!"):
            inner = self._operand(depth + 1)
            return lambda row: float(not inner(row))
        if self.accept(b"-"):
            inner = self._operand(depth + 1)
            return lambda row: _negate(inner(row))
        return self._call(depth)

    def _call(self, depth: int) -> Expression:
        start = self.at
        name = self.name("a number, a string, @property or a function").lower()
        if name == b"null":
            return lambda _row: None
        if name not in FUNCTIONS:
            raise self.error(f"Unknown function {quoted(name)}", start)
        least, most, function = FUNCTIONS[name]
        self.expect(b"(")
        first_at = self.at
        arguments = [self._binary(depth + 1, 0)]
        first = self.text[first_at : self.at].strip()
        while self.accept(b","):
            arguments.append(self._binary(depth + 1, 0))
        self.expect(b")")
        if not least <= len(arguments) <= most:
            expected = least if least == most else f"{least} to {most}"
            raise self.error(f"the number of arguments must be {expected}", start)
        if name == b"exists" and first.startswith(b"@") and self._is_loaded(first[1:]):
            return lambda row: float(first[1:] in row)  # JSON's null exists
        if name == b"case":  # the branch that is not chosen may fail
            return lambda row: function(*[partial(argument, row) for argument in arguments])
        return lambda row: _apply(function, arguments, row)
