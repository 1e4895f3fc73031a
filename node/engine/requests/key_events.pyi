def events_of_write(
    rule: object, keys: list[tuple[int, bytes, bool]], removed: dict[tuple[int, bytes], None]
) -> list[tuple[int, bytes, bool]]: ...
def events_of(
    spec: object,
    words: list[bytes],
    keys: list[tuple[int, bytes, bool]],
    made: dict[tuple[int, bytes], None],
    removed: dict[tuple[int, bytes], None],
    besides: list[tuple[bytes, bytes, int]],
) -> list[tuple[str, bytes, bytes, int]]: ...
