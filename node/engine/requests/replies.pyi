from typing import final

from node.engine.requests.steps import Steps

@final
class Encoded: ...

def encode_text(pieces: list[bytes], resp: int) -> Steps[Encoded]: ...
