"""Runs the commands that messages and the console suggest."""
import re
from pathlib import Path

import pytest

from harness.sandbox import ANY_FAILURE
from harness.util import USAGE_ERROR, write_synced

SOURCES = Path(__file__).resolve().parents[2] / "src"
C_STRING = r'"(?:[^"\\\n]|\\.)*"'
PLACEHOLDER = "999"  # valid as a number, a size, a name and a path
NOT_COMMANDS = r"[\w-]+:|help 999COMMAND|maintenance service|master key|object key"
EXAMPLE = r"/mnt(?!/999)|/srv|10\.0\.0\.|~/cluster"  # help_test.cc checks the examples of the help


def texts():
    """Yields the string literals of the programs, with adjacent ones joined."""
    for path in SOURCES.rglob("*"):
        if path.suffix == ".js":
            yield from (match[1] for match in re.findall(r"""(['`])(.*?)\1""", path.read_text()))
        elif path.suffix in (".cc", ".h") and "_test" not in path.name:
            code = re.sub(r"^\s*//.*|'\\?\"'", "", path.read_text(), flags=re.MULTILINE)
            for literals in re.findall(rf"(?:{C_STRING}\s*)+", code):
                yield "".join(part[1:-1] for part in re.findall(C_STRING, literals)).replace("\\n", "\n")


def suggestions():
    """Returns the arguments of each command that is quoted, follows a colon or begins a line."""
    found = set()
    for text in texts():
        text = re.sub(r"\$?\{[\w.:]*\}", PLACEHOLDER, text.replace("${token}", " --token-file FILE"))
        for line in re.findall(r"""(?:^ *|['`"]|: |&& |\| )curvefs ([a-z][^'`"\n&|;]*)""", text, re.MULTILINE):
            found.add(re.sub(r"\b(N|ID|SIZE|COPYSET)\b", PLACEHOLDER, line.strip()))
    return sorted(line for line in found if not re.match(NOT_COMMANDS, line) and not re.search(EXAMPLE, line))


@pytest.mark.long
def test_every_suggested_command_is_accepted(box):
    lines = suggestions()
    assert len(lines) > 80

    def run(line):
        # These would start servers, mount, or use the paths and addresses of examples. The parser reports the first
        # unknown option, so that ends them after it has accepted their own.
        harmful = re.search(r"^(mount|server|cluster|mds|metaserver|console|maintain|cache|bench) |[ =:][/~]|:8[23]00", line + " ")
        words = line.split() + (["--stop-here"] if harmful else [])
        return box.curvefs(*words, code=None, env={"HOME": box.path})

    def is_rejected(result):
        error = result.stderr.partition("\n")[0]
        # A message can mention a command without its operands, or an option without its value.
        return (result.code == USAGE_ERROR and "--help' for usage" in result.stderr and "--stop-here" not in error
                and "required" not in error)

    assert not [f"curvefs {line}: {result.stderr}" for line in lines if is_rejected(result := run(line))]


def run_with_the_suggested_option(fs, line, option, value):
    fs.curvefs(*line.split(), code=ANY_FAILURE, says=option)
    fs.curvefs(*line.split(), option, value)


@pytest.mark.long
def test_commands_accept_the_passphrase_option_that_they_ask_for(box, cluster):
    option = "--encrypt-passphrase-file", box.write("passphrase", "a long passphrase")
    option[1].chmod(0o600)
    fs = cluster.create_fs(box, *option)
    for command in "create", "verify":
        run_with_the_suggested_option(fs, f"backup {command} {fs.name}", *option)


@pytest.mark.long
def test_commands_accept_the_token_option_that_they_ask_for(box, cluster):
    fs = cluster.create_fs(box, "--trash", "1d")
    token = fs.create_token("whole")[1]
    url = f"curvefs://{fs.name}"
    write_synced(box / "file", b"data")
    for line in (f"cp file {url}/a", f"cat {url}/a", f"ls {url}", f"clone {url}/a {url}/b", f"rm {url}/b", f"info {url}",
                 f"locks {url}/a", f"compact {url}", f"quota list {url}", f"trash list {url}", f"trash restore {url}/b",
                 f"snapshot create {url} s", f"snapshot list {url}", f"backup create {url}", f"backup verify {url}",
                 f"fsck {url}", f"gc {url}", f"dump {url} dump"):
        run_with_the_suggested_option(fs, line, "--token-file", token)
