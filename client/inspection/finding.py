"""The result of every check: of a cluster's health, of a planned change, or of a migration."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing that a check has found. By default it is a warning.

    Attributes:
        text: what is wrong, as a sentence without its full stop.
        remedy: what to do, in whole sentences; '' if `text` says it.
        urgent: clients notice it now.
        name: the name for --accept, such as `memory` or `user:app`; '' if it cannot be accepted.
        blocks: the operation would fail or break the application, so it is refused.
        only_switch: of a migration, it blocks only the switch and not the start of the copy.
        destroys: the change may lose data, so it needs an answer or --yes.
    """

    text: str
    remedy: str = ""
    urgent: bool = False
    name: str = ""
    blocks: bool = False
    only_switch: bool = False
    destroys: bool = False

    def __str__(self) -> str:
        return f"{self.text}. {self.remedy}" if self.remedy else self.text
