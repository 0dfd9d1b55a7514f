"""Every subcommand and flag of `cairn` appears in a test that runs it.

The command tree comes from the binary's own help. The tests are searched as text, so this finds what nobody tried;
it cannot tell whether a test asserts the effect. A flag that several commands share needs a test with one of them.
"""

import ast
import collections
import dataclasses
import functools
import pathlib
import re

import pytest

from conftest import BINARY
from harness.tools import run

TESTS = pathlib.Path(__file__).parents[3]
# Their command lines resemble Cairn's.
OTHER_PROGRAMS = {"mc", "aws", "rclone", "s3cmd", "openssl", "helm", "docker", "vault", "garage"}


@dataclasses.dataclass(frozen=True)
class Flag:
    long: str
    short: str | None
    variable: str | None
    description: str


def walk(command=()):
    """Yields each command with its flags."""
    text = run(BINARY, *command, "--help").stdout
    if "--help-all" in text:
        text = run(BINARY, *command, "--help-all").stdout
    flags = []
    for short, long, rest in re.findall(r"^ {2,6}(?:(-\w), )?(--[\w-]+)((?:.|\n {8})*)", text, re.MULTILINE):
        variable = re.search(r"\[env:\s+(\w+)", rest)
        if long != "--help":
            flags.append(Flag(long, short or None, variable and variable[1], " ".join(rest.split())))
    yield command, flags
    listed = re.findall(r"^(?:Commands|\w.* commands):\n((?:  .*\n)+)", text, re.MULTILINE)
    for name in re.findall(r"^  (\S+)", "".join(listed), re.MULTILINE):
        if name != "help":
            yield from walk((*command, name))


def module_name(path):
    """The name by which the client tests would import this file."""
    return ".".join(path.relative_to(TESTS).with_suffix("").parts).removeprefix("clients.")


def python_lines(node):
    """The literal words of each call, list and tuple in a syntax tree; `?` stands for any other value."""
    if isinstance(node, ast.Call):
        callee = getattr(node.func, "id", None) or getattr(node.func, "attr", None)
        if callee in OTHER_PROGRAMS:
            return
        if callee == "split" and isinstance(getattr(node.func, "value", None), ast.Constant):
            yield node.func.value.value.split()
        yield from ([keyword.arg] for keyword in node.keywords if keyword.arg)
    items = getattr(node, "elts", None) or getattr(node, "keys", None)
    if isinstance(node, ast.Call | ast.Subscript):
        items = node.args if isinstance(node, ast.Call) else [node.slice]
    literals = [item.values[0] if isinstance(item, ast.JoinedStr) and item.values else item for item in items or []]
    words = [str(item.value).split("=")[0] if isinstance(item, ast.Constant) else "?" for item in literals]
    if words and words[0] not in OTHER_PROGRAMS:
        yield words
    for child in ast.iter_child_nodes(node):
        yield from python_lines(child)


parse = functools.cache(ast.parse)
lines_of = functools.cache(lambda node: list(python_lines(node)))


def python_units(source, imported=None):
    """The command lines of each top-level definition, with those of the definitions that it uses.

    `imported` has the sources of other modules by name.
    """
    definitions = {}
    for node in parse(source).body:
        if isinstance(node, ast.ImportFrom) and node.module in (imported or {}):
            theirs = {getattr(each, "name", None): each for each in parse(imported[node.module]).body}
            definitions |= {alias.name: theirs[alias.name] for alias in node.names if alias.name in theirs}
    for node in parse(source).body:
        target = node.targets[0] if isinstance(node, ast.Assign) else node
        definitions[getattr(target, "name", None) or getattr(target, "id", None)] = node
    for node in definitions.values():
        used = {getattr(inner, "id", None) or getattr(inner, "arg", None) for inner in ast.walk(node)} - {None}
        parts = [node, *(definitions[name] for name in used if name in definitions)]
        yield [line for part in parts for line in lines_of(part)]


def rust_units(source):
    for function in re.split(r"\bfn \w+", re.sub(r"^\s*//.*", "", source, flags=re.MULTILINE)):
        yield [[word.split("=")[0] for word in re.findall(r'"((?:[^"\\]|\\.)*)"', function)]]


def untested(tree, units):
    def runs(unit, command):
        lines = (line for line in unit if not command or command[-1] in line)
        return any(tuple(line[at : at + len(command)]) == command for line in lines for at in range(len(line)))

    vocabularies = [(unit, {word for line in unit for word in line}) for unit in units]
    missing, commands_of, words_of = [], collections.defaultdict(list), {}
    for command, flags in tree:
        candidates = (pair for pair in vocabularies if pair[1].issuperset(command))
        words_of[command] = set().union(*(words for unit, words in candidates if runs(unit, command)))
        if not words_of[command]:
            missing.append(" ".join(command))
        for flag in flags:
            commands_of[flag].append(command)
    for flag, commands in commands_of.items():
        # Servers are started by shared fixtures, which get their settings from anywhere.
        places = [()] if ("server",) in commands else commands
        if not any({flag.long, flag.short, flag.variable} & words_of[command] for command in places):
            missing.append(" ".join([*commands[0], flag.long]))
    return missing


@pytest.mark.full
def test_every_command_and_flag_is_run_by_a_test():
    python = {module_name(path): path.read_text() for path in TESTS.rglob("*.py")}
    del python[__name__]
    helpers = {name: source for name, source in python.items() if ".test_" in name}
    assert helpers, f"no client tests are in {TESTS}"
    units = [unit for source in python.values() for unit in python_units(source, helpers)]
    units += [unit for path in TESTS.rglob("*.rs") for unit in rust_units(path.read_text())]
    tree = list(walk())
    assert "--replace-lost" in [flag.long for flag in dict(tree)["key", "rotate"]], "the help was not understood"
    missing = untested(tree, units)
    assert not missing, "no test runs:\n" + "\n".join(missing)


def test_a_mention_or_another_programs_flag_does_not_count():
    source = """
def test_one():
    "cairn key rotate --force"
    cairn("key", "list", "--json")
    mc("key", "rotate", "--force")
    cairn("rm", "--force")
"""
    force, as_json = (Flag(long, None, None, "") for long in ["--force", "--json"])
    tree = [(("key", "list"), [as_json]), (("key", "rotate"), [force])]
    assert untested(tree, list(python_units(source))) == ["key rotate", "key rotate --force"]
