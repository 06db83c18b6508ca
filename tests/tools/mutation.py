"""Breaks a module's functions in memory, one condition or effect at a time."""

import ast
import inspect
import textwrap
from contextlib import contextmanager
from dataclasses import dataclass
from functools import reduce
from types import CodeType, FunctionType

_OFF_BY_ONE = {ast.Lt: ast.LtE, ast.LtE: ast.Lt, ast.Gt: ast.GtE, ast.GtE: ast.Gt}


@dataclass(frozen=True)
class Mutant:
    name: str
    """`FUNCTION: OLD -> NEW`, with the first line of each."""
    function: FunctionType
    code: CodeType

    @contextmanager
    def applied(self):
        """Replaces the function's code, so it also affects modules that have imported it by name."""
        original = self.function.__code__
        self.function.__code__ = self.code
        try:
            yield
        finally:
            self.function.__code__ = original


def mutants(module):
    for path, definition in _functions(ast.parse(inspect.getsource(module))):
        function = reduce(getattr, path, module)
        for node in list(ast.walk(definition)):
            for old, new in _changes(node):
                name = f"{definition.name}: {_line(old)} -> {_line(new)}"
                yield Mutant(name, function, _compiled(_replaced(definition, old, new), module.__file__))


def rewritten(function, old, new):
    """The mutant in which a part of the function's source is replaced."""
    source = textwrap.dedent(inspect.getsource(function))
    assert old in source, f"{function.__qualname__} no longer has: {old}"
    name = f"{function.__name__}: {old} -> {new}"
    module = compile(source.replace(old, new), name, "exec")
    (code,) = (each for each in module.co_consts if inspect.iscode(each) and each.co_name == function.__name__)
    return Mutant(name, function, code)


def _functions(parent, path=()):
    for node in parent.body:
        if isinstance(node, ast.FunctionDef):
            yield (*path, node.name), node
        elif isinstance(node, ast.ClassDef):
            yield from _functions(node, (*path, node.name))


def _changes(node):
    """Pairs of a node and its replacement."""
    match node:
        case ast.If(test=test) | ast.IfExp(test=test) | ast.comprehension(ifs=[test]):
            # The condition is still evaluated, because it may bind a name.
            yield test, ast.BoolOp(ast.And(), [test, ast.Constant(False)])
            yield test, ast.BoolOp(ast.Or(), [test, ast.Constant(True)])
        case ast.BoolOp(op=op, values=values):
            for value in values:
                rest = [other for other in values if other is not value]
                yield node, rest[0] if len(rest) == 1 else ast.BoolOp(op, rest)
        case ast.Compare(left=ast.Tuple(elts=lefts), ops=ops, comparators=[ast.Tuple(elts=rights)]):
            for left, right in zip(lefts, rights, strict=True):
                yield node, ast.Compare(left, ops, [right])
        case ast.Compare(left=left, ops=[op], comparators=comparators) if type(op) in _OFF_BY_ONE:
            yield node, ast.Compare(left, [_OFF_BY_ONE[type(op)]()], comparators)
        case ast.BinOp(left=left, op=ast.Add() | ast.Sub(), right=right):
            yield node, left
            yield node, right
        case ast.Expr(value=ast.Yield()):
            yield node, ast.parse("yield from ()").body[0]
        case ast.Expr(value=ast.Call()) | ast.Assign(targets=[ast.Subscript()]) | ast.AugAssign() | ast.Assert():
            yield node, ast.Pass()


def _replaced(node, old, new):
    if node is old:
        return new
    if isinstance(node, list):
        return [_replaced(item, old, new) for item in node]
    if isinstance(node, ast.AST):
        return type(node)(**{name: _replaced(value, old, new) for name, value in ast.iter_fields(node)})
    return node


def _compiled(definition, file):
    module = compile(ast.unparse(ast.fix_missing_locations(definition)), f"<mutant of {file}>", "exec")
    return next(code for code in module.co_consts if isinstance(code, CodeType) and code.co_name == definition.name)


def _line(node):
    return ast.unparse(node).partition("\n")[0]
