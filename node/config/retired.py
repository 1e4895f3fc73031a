"""Two parameters that 0.13 had, and that `spread-databases` replaces. No I/O.

    value                            in what a release has stored        from the user
    the default                      dropped                             dropped, so it can end a stored value
    another, without an effect       dropped                             refused
    one that decides where keys are  routers do not start                refused

No value of `spread-databases` is sure to show the same keys as the last kind, so the owner must choose.
"""

from collections.abc import Mapping
from typing import Final

PREFIX_DATABASES: Final = "router-prefix-databases"
FIRST_DATABASE: Final = "router-database"
RETIRED: Final = {PREFIX_DATABASES: "no", FIRST_DATABASE: "0"}  # with their defaults
WRITTEN_HEADING: Final = "# Written by grapevine "  # begins the files that only our programs write
STORED_HEADINGS: Final = (WRITTEN_HEADING, "# Parameters for all processes. ")  # there setup keeps its --set


def is_default(name: str, text: str) -> bool:
    return text.strip().lower() == RETIRED[name]


def decides_keys(name: str, values: Mapping[str, str]) -> bool:
    """Whether clients would find other keys without it. `values`: the texts of all parameters, by name."""
    if is_default(name, values.get(name, RETIRED[name])):
        return False
    if name == FIRST_DATABASE:
        return True
    return not values.get("spread-databases") and values.get("cluster-databases", "1").strip() != "1"


def replacement_of(name: str, text: str = "N") -> str:
    """What takes the place of this value."""
    if name == FIRST_DATABASE:
        return (
            f"{name} is gone. The keys stay in database {text}, so let clients select it, as with"
            f" redis://HOST/{text}. In a new cluster, spread-databases=none makes database 0 whole instead"
        )
    return (
        f"{name} is gone. Set spread-databases=0 in its place, and add the number of each further database"
        " in which clients of the nodes' own ports have keys"
    )
