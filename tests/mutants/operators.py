"""Mutations that mutmut lacks. Most of them ask: could this be deleted unnoticed?"""

from __future__ import annotations

from collections.abc import Iterator

import libcst as cst

_OPPOSITES = {"any": "all", "all": "any", "min": "max", "max": "min"}


def skip_branch(node: cst.If) -> Iterator[cst.CSTNode]:
    yield node.with_changes(test=cst.Name("False"))


def drop_filter(node: cst.CompIf) -> Iterator[cst.CSTNode]:
    yield node.with_changes(test=cst.Name("True"))


def drop_operand(node: cst.BooleanOperation) -> Iterator[cst.CSTNode]:
    for operand in (node.left, node.right):
        yield operand.with_changes(lpar=[*node.lpar, *operand.lpar], rpar=[*operand.rpar, *node.rpar])


def drop_call(node: cst.Expr) -> Iterator[cst.CSTNode]:
    if isinstance(node.value, cst.Call | cst.Await):
        yield cst.Pass()


def drop_update(node: cst.Assign) -> Iterator[cst.CSTNode]:
    """Only for attributes and items: a missing local variable is a NameError that any test sees."""
    target = node.targets[0].target
    first = target.elements[0].value if isinstance(target, cst.Tuple) else target
    if isinstance(first, cst.Attribute | cst.Subscript):
        yield cst.Pass()


def swap_builtin(node: cst.Call) -> Iterator[cst.CSTNode]:
    name = node.func.value if isinstance(node.func, cst.Name) else ""
    if name in _OPPOSITES:
        yield node.with_changes(func=cst.Name(_OPPOSITES[name]))
    elif name == "abs":
        yield node.args[0].value.with_changes(lpar=[cst.LeftParen()], rpar=[cst.RightParen()])


OPERATORS = (
    (cst.If, "branch", skip_branch),
    (cst.CompIf, "filter", drop_filter),
    (cst.BooleanOperation, "operand", drop_operand),
    (cst.Expr, "call", drop_call),
    (cst.Assign, "update", drop_update),
    (cst.Call, "builtin", swap_builtin),
)
