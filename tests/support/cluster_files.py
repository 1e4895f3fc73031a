"""The file of `grapevine apply`, and the hosts' files that it leads to, without any host."""

import json

from deploy.apply.cluster_file import read_cluster_file
from deploy.apply.host_files import write_hosts


def as_toml(keys):
    """Underscores in the names of keys become hyphens. None leaves a key out."""
    lines = [
        f"{name.replace('_', '-')} = {json.dumps(value)}"
        for name, value in keys.items()
        if value is not None and not isinstance(value, dict)
    ]
    for name, table in keys.items():
        if isinstance(table, dict):
            lines.append(f"[{name.replace('_', '-')}]")
            lines += [f'"{key}" = {json.dumps(value)}' for key, value in table.items() if value is not None]
    return "".join(f"{line}\n" for line in lines)


def write_cluster(directory, *, renew=False, **keys):
    """Writes DIRECTORY.toml, and the directory as `grapevine apply` does. Returns the notes."""
    file = directory.with_suffix(".toml")
    file.write_text(as_toml({"shards": 1, "replicas": 0, **keys}))
    return write_hosts(read_cluster_file(file), directory, renew=renew)
