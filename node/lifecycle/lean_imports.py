"""Frees the docstrings and the functions' annotations of each module that a server imports.

They take megabytes of a small container, and no server reads them. They go module by module, so that the
next import uses their memory. `python -OO` would also drop the assertions, and needs its own bytecode.
"""

import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import FunctionType, ModuleType
from typing import Final

_IMMUTABLE_TYPE: Final = 1 << 8  # Py_TPFLAGS_IMMUTABLETYPE
_KEPT: Final = "email._policybase"  # email.policy extends its docstrings, and fails for an empty one


def import_leanly() -> None:
    """Applies to all later imports of this process."""
    sys.meta_path.insert(sys.meta_path.index(PathFinder), _LeanFinder)


class _LeanFinder:
    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target)
        if spec is not None and type(spec.loader) is SourceFileLoader and name != _KEPT:
            spec.loader = LeanLoader(name, spec.loader.path)
        return spec


class LeanLoader(SourceFileLoader):
    """A docstring becomes '' and not None, because libraries derive theirs from those of others."""

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)

        module.__doc__ = ""
        for each in list(vars(module).values()):
            if issubclass(type(each), type):  # isinstance would wake a lazy proxy
                self._strip_class(each)
            else:
                _strip_function(each)

    def _strip_class(self, cls: type) -> None:
        members = vars(cls)
        if members.get("__module__") != self.name or cls.__flags__ & _IMMUTABLE_TYPE:
            return

        if type(members.get("__doc__")) is str:
            cls.__doc__ = ""
        for each in members.values():
            if type(each) is property:
                each.__doc__ = ""
                _strip_function(each.fget)
            elif type(each) in (classmethod, staticmethod):
                vars(each).clear()  # its copies of the function's attributes
                _strip_function(each.__func__)
            else:
                _strip_function(each)


def _strip_function(function: object) -> None:
    if type(function) is not FunctionType:
        return

    del function.__annotations__
    if text := function.__doc__:
        function.__doc__ = ""
        code = function.__code__
        if code.co_consts and code.co_consts[0] is text:
            function.__code__ = code.replace(co_consts=("", *code.co_consts[1:]))
