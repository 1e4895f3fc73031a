"""The command line of a process of a local cluster, from the plan and the files in its directory."""

from contextlib import suppress
from dataclasses import replace

from deploy.local.access.password import (
    own_config,
    read_password,
    read_processes_conf,
    write_process_config,
)
from deploy.local.access.secret_settings import move_secrets_to_file
from deploy.local.access.tls_files import process_settings
from deploy.local.bind import member_bind_of, with_loopback
from deploy.local.bus_key import bus_key_file, uses_bus_key_file
from deploy.local.crowding import crowded_settings, usable_cores
from deploy.local.encryption_key import encryption_key
from deploy.local.spawn import grapevine_argv
from deploy.spec.arguments import node_arguments
from deploy.spec.plan import ClusterPlan, ProcessPlan
from deploy.spec.users import password_settings
from node.config.config import ConfigError
from node.config.redis_defaults import MEMCACHED_DEFAULTS


def with_present_conf(plan: ClusterPlan) -> ClusterPlan:
    """The manager changes processes.conf while the cluster runs, and each process reads it when it starts."""
    lines = read_processes_conf(plan.directory)
    return plan if lines == plan.processes_conf else replace(plan, processes_conf=lines)


def process_words(plan: ClusterPlan, process: ProcessPlan) -> list[str]:
    """The arguments after `grapevine` for a process of the cluster."""
    plan = with_present_conf(plan)
    words = node_arguments(plan, process)
    is_router = process.kind == "router"
    for setting in process_settings(plan.directory, plan.listening_port(process), is_router=is_router):
        words[1:1] = ["--set", setting]  # first, so that the user's --set wins
    for setting in crowded_settings(plan, usable_cores()):
        words[1:1] = ["--set", setting]
    if (key := encryption_key(plan.directory)).exists():
        words[1:1] = ["--set", f"encryption-key-file={key.absolute()}"]

    if (shared := own_config(plan.directory)).exists():
        words += ["--config", str(shared)]
        for setting in password_settings(plan, read_password(plan.directory)):
            words[1:1] = ["--set", setting]
    elif password := read_password(plan.directory):
        words += ["--config", str(write_process_config(plan.process_directory(process), password))]

    with suppress(ConfigError):  # the process reports it
        config = plan.config
        if uses_bus_key_file(plan, config):
            words += ["--set", f"gossip-key-file={bus_key_file(plan.directory).absolute()}"]
        if config.text("requirepass") and not config.text("masterauth"):  # they lack a login of their own
            words += ["--set", f"masterauth={config.text('requirepass')}"]
        if is_router and plan.is_memcached:  # it has no --engine, and must agree with its nodes
            for name in MEMCACHED_DEFAULTS:
                words += ["--set", f"{name}={config.text(name)}"]
        bind = config.text("bind")
        if not plan.host and (completed := with_loopback(bind)) != bind:
            words += ["--set", f"bind={completed}"]
        if member_bind := member_bind_of(plan, config):
            words += ["--set", f"member-bind={member_bind}"]
    return move_secrets_to_file(words, plan.process_directory(process))


def process_argv(plan: ClusterPlan, process: ProcessPlan) -> list[str]:
    """The command line of a process of the cluster."""
    return grapevine_argv(process_words(plan, process))
