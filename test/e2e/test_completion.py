"""The generated completion scripts and manual pages, in the programs that use them."""
import os
import pty

import pytest

from harness.util import long, require_programs

# A partial command line, and the only word that completes it.
CASES = [("snapsh", "snapshot"), ("fs token rev", "revoke"), ("fs create x --parti", "--partitions"),
         ("mount --s3-style v", "virtual"), ("completion z", "zsh"), ("metaserver --meta-engine r", "rocksdb"),
         ("mount --standalone only-", "only-file"), ("info only-", "only-file")]


def type_into(box, shell, setup):
    """Completes each case with the Tab key in an interactive shell, and returns the last word of each result."""
    typed = [*setup, 'curvefs() { echo "${@: -1}" >>results; }', *(f"curvefs {line}\t" for line, _ in CASES), "exit"]
    terminal, device = pty.openpty()
    box.defer(os.close, terminal)
    process = box.spawn("setsid", "--wait", "--ctty", *shell, stdin=device, stdout=device, stderr=device, cwd=box.path,
                        env={"HOME": box.path, "TERM": "xterm"})
    os.close(device)
    os.write(terminal, "".join(line + "\n" for line in typed).encode())
    with pytest.raises(OSError):  # Reading the terminal fails once the shell has exited.
        while os.read(terminal, 4096):
            pass
    process.wait()
    return (box / "results").read_text().split()


@pytest.mark.parametrize("shell", ["bash", long("zsh"), long("fish")])
def test_completion(box, shell):
    require_programs(shell)
    (box / "only-file").touch()
    box.write("_curvefs", box.curvefs("completion", shell).stdout)
    if shell == "bash":
        results = type_into(box, ["bash", "--norc", "-i"], ["source ./_curvefs"])
    elif shell == "zsh":
        results = type_into(box, ["zsh", "-f", "-i"], ["fpath=($PWD $fpath); autoload compinit; compinit -u -D"])
    else:
        results = [box.run("fish", "--no-config", "-c", f"source _curvefs; complete -C 'curvefs {line}'", cwd=box.path,
                           env={"HOME": box.path}).stdout.split()[0] for line, _ in CASES]
    assert results == [word for _, word in CASES]


def test_manual_pages_render_without_warnings(box):
    require_programs("groff")
    box.curvefs("manual", box.mkdir("man"))
    pages = sorted((box / "man").iterdir())
    assert {"curvefs.1", "curvefs-fs-token-create.1", "curvefs-metaserver.1"} <= {page.name for page in pages}
    assert box.run("groff", "-man", "-Tutf8", "-ww", "-z", *pages).output == ""
    text = box.run("groff", "-man", "-Tascii", "-P-cbou", "-rLL=1000n", box / "man/curvefs-fs-create.1").stdout
    help_text = box.curvefs("help", "fs", "create").stdout
    assert {word for word in help_text.split() if word.startswith("--")} <= set(text.split())
