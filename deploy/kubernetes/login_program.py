"""Runs the login program of a kubeconfig (`exec`), as kubectl does.

Source: https://kubernetes.io/docs/reference/config-api/client-authentication.v1/
"""

from __future__ import annotations

import os
import subprocess
from datetime import datetime
from typing import Annotated, Final, Literal

import msgspec

from deploy.kubernetes.kubeconfig_files import Context, LoginProgram, without_nulls

LOGIN_S: Final = 300.0  # its user may have to log in with a browser
CLUSTER_EXTENSION: Final = "client.authentication.k8s.io/exec"


class ProgramLogin(msgspec.Struct, frozen=True, rename="camel"):
    """The certificate and its key are PEM."""

    token: str = ""
    client_certificate_data: str = ""
    client_key_data: str = ""
    expiration_timestamp: Annotated[datetime, msgspec.Meta(tz=True)] | None = None


class _Output(msgspec.Struct, frozen=True, rename="camel"):
    api_version: str
    status: ProgramLogin
    kind: Literal["ExecCredential"] = "ExecCredential"


def run_login_program(program: LoginProgram, context: Context, authority: bytes) -> ProgramLogin:
    """Blocks. The program writes its prompts and errors to our standard error.

    Args:
        authority: the cluster's CA, as PEM.
    Raises:
        OSError, ValueError: it is missing, fails, or gives no login.
    """
    is_interactive = program.interactive_mode != "Never" and os.isatty(0)
    if program.interactive_mode == "Always" and not is_interactive:
        raise ValueError(f"{program.command} needs a terminal")

    spec: dict[str, object] = {"interactive": is_interactive}
    if program.provide_cluster_info:
        spec["cluster"] = _cluster_info(context, authority)
    request = {"kind": "ExecCredential", "apiVersion": program.api_version, "spec": spec}
    variables = {each.name: each.value for each in program.env}
    variables["KUBERNETES_EXEC_INFO"] = msgspec.json.encode(request).decode()

    command = context.user_directory / program.command if os.sep in program.command else program.command
    try:
        done = subprocess.run(
            [command, *program.args], env=os.environ | variables, timeout=LOGIN_S, check=False,
            stdin=None if is_interactive else subprocess.DEVNULL, stdout=subprocess.PIPE,
        )  # fmt: skip
    except FileNotFoundError:
        raise ValueError(f"there is no program {command}. {program.install_hint}".rstrip()) from None
    except subprocess.TimeoutExpired:
        raise ValueError(f"{command} takes over {LOGIN_S:.0f} s") from None
    if done.returncode:
        raise ValueError(f"{command} exits with {done.returncode}")
    return _login_in(done.stdout, program)


def _cluster_info(context: Context, authority: bytes) -> dict[str, object]:
    cluster = context.cluster
    fields = {
        "server": cluster.server,
        "tls-server-name": cluster.tls_server_name,
        "insecure-skip-tls-verify": cluster.insecure_skip_tls_verify,
        "certificate-authority-data": authority,
        "proxy-url": cluster.proxy_url,
        "disable-compression": cluster.disable_compression,
    }
    config = next((each.extension for each in cluster.extensions if each.name == CLUSTER_EXTENSION), None)
    return {name: value for name, value in fields.items() if value} | {"config": config}


def _login_in(text: bytes, program: LoginProgram) -> ProgramLogin:
    try:
        output = msgspec.convert(without_nulls(msgspec.json.decode(text)), _Output)
    except msgspec.DecodeError as error:
        raise ValueError(f"{program.command} prints no ExecCredential: {error}") from None
    if output.api_version != program.api_version:
        raise ValueError(f"{program.command} prints {output.api_version} instead of {program.api_version}")
    if not (output.status.token or output.status.client_certificate_data):
        raise ValueError(f"{program.command} prints neither a token nor a certificate")
    return output.status
