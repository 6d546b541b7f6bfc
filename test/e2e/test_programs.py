"""Real programs on a standalone mount. After each test, the file system must be empty and pass fsck."""
import concurrent.futures
import glob
import gzip
import os
import re
import stat
import subprocess
import time
from pathlib import Path

import pytest

from harness import system
from harness.util import MIB, files_below, full, mode_of, require_programs, sample_tree


@pytest.fixture
def work(request, box, standalone):
    """An empty directory in a mount, and the default working directory of `run`."""
    backend = getattr(request, "param", "memory")
    if backend == "s3":
        server = request.getfixturevalue("any_s3")
        options = ["--data", f"{server.scheme}://bucket/{box.path.name}", *server.options]
    else:
        options = ["--meta-engine", backend]
    mount = standalone.mount(*options)
    (mount / "work").mkdir()
    yield mount / "work"
    if not box.failed:
        assert system.is_mounted(mount)
        box.run("rm", "-rf", mount / "work", timeout=None)
        assert os.listdir(mount) == []
        mount.umount()
        report = standalone.fsck()
        assert backend != "s3" or report["leaked_objects"] == 0


@pytest.fixture
def run(box, work):
    """Returns a function that runs a shell script in `work` and returns its standard output."""
    return lambda script, **options: box.shell(script, **{"cwd": work, "timeout": None} | options).stdout.strip()


on_both_engines = pytest.mark.parametrize("work", ["memory", full("rocksdb")], indirect=True)
on_s3 = pytest.mark.parametrize("work", ["s3"], indirect=True)


def describe_tree(root):
    """Returns the type, mode, size, modification time and link target of every entry."""
    def describe(path):
        info = path.lstat()
        return (info.st_mode, None if stat.S_ISDIR(info.st_mode) else info.st_size, info.st_mtime_ns,
                path.is_symlink() and os.readlink(path))
    return {path.relative_to(root): describe(path) for path in [root, *root.rglob("*")]}


def check_tar(box, work, run, scale):
    require_programs("tar")
    source = sample_tree(scale("medium", "large"))
    name, tar = source.relative_to("/"), "tar --format=posix"  # this format preserves nanoseconds
    run(f"{tar} -C / -cf {box / 'a.tar'} {name}; {tar} -xpf {box / 'a.tar'}")
    box.assert_same_tree(source, work / name)
    assert describe_tree(work / name) == describe_tree(source)
    run(f"{tar} -df {box / 'a.tar'}")
    run(f"{tar} -cf {box / 'b.tar'} {name}; mkdir again; {tar} -C again -xpf {box / 'b.tar'}")
    box.assert_same_tree(source, work / "again" / name)

    run("mkdir h x; echo one >h/a; ln h/a h/b; ln -s a h/c; mkfifo h/p; chmod 4711 h/a;"
        f"touch -d '1999-12-31 23:59:59.123456789' h/a; {tar} -cf h.tar h; tar -C x -xpf h.tar")
    assert (work / "x/h/a").samefile(work / "x/h/b")
    assert mode_of(work / "x/h/a") == 0o4711
    assert (work / "x/h/p").is_fifo()
    run("rm -rf again usr x h")
    assert os.listdir(work) == ["h.tar"]


def check_git(box, work, run, scale):
    require_programs("git")
    box.env.update(HOME=box.path, GIT_CONFIG_NOSYSTEM=1)
    box.write(".gitconfig", "[user]\nemail = test@example.org\nname = Test\n[init]\ndefaultBranch = main\n"
                            "[gc]\nauto = 0\n")
    run("git init -q one")
    one = work / "one"
    for i in range(scale(15, 60)):
        directory = one / f"dir{i % 7}"
        (directory / "sub").mkdir(parents=True, exist_ok=True)
        (directory / f"file{i}").write_bytes(os.urandom(i * 997 % 50000 + 1))
        run(f"echo line {i} >>log.txt; cp log.txt {directory}/sub/copy{i % 3}; git add -A", cwd=one)
        if i % 5 == 4:
            run(f"git mv {directory.name}/file{i} moved{i}", cwd=one)
        run(f"git commit -q -m 'commit {i}'", cwd=one)
    run("git checkout -q -b side HEAD~5; echo side >side.txt; git add side.txt; git commit -q -m side;"
        "git checkout -q main; git merge -q -m merged side; git fsck --full --strict", cwd=one)
    run("git clone -q --no-hardlinks one two; git clone -q one three")
    run("git gc -q --aggressive --prune=now; git fsck --full --strict", cwd=work / "two")
    assert run("git -C two status --porcelain") == ""
    run("diff -r --exclude=.git one two")
    run("git -C two worktree add -q ../tree HEAD~3")
    run("echo x >>log.txt; git stash -q; git stash pop -q; git checkout -q log.txt", cwd=work / "two")
    run(f"git init -q --bare bare.git; git -C one push -q {work}/bare.git main; git -C bare.git fsck --full")


def check_sqlite(box, work, scale, journal_mode):
    require_programs("sqlite3")
    writers, rows = 4, scale(100, 3000)

    def sql(statements, database="test.db"):
        return box.run("sqlite3", database, statements, cwd=work).stdout.split()

    def write(number):
        transaction = (f"begin immediate; insert into t(w, v) values({number}, hex(randomblob(200)));"
                       f"update t set v = hex(randomblob(100)) where id % 37 = {number}; commit;\n")
        box.run("sqlite3", "-bail", "test.db", input=".timeout 120000\n" + transaction * (rows // writers),
                cwd=work, timeout=None)

    sql(f"pragma journal_mode={journal_mode}; create table t(id integer primary key, w int, v text);"
        "create index i on t(w, v)")
    with concurrent.futures.ThreadPoolExecutor(writers) as pool:
        list(pool.map(write, range(writers)))
    assert sql("pragma integrity_check; select count(*) from t") == ["ok", str(rows)]
    assert sql("begin; delete from t; rollback; select count(*) from t") == [str(rows)]
    sql("vacuum")
    assert sql("pragma integrity_check") == ["ok"]
    sql(".backup copy.db")
    assert sql("pragma integrity_check", "copy.db") == ["ok"]
    # A writer that is killed during a transaction leaves the previous state.
    box.run("sqlite3", "test.db", cwd=work, code=None,
            input="begin; delete from t where id % 2 = 0;\n.shell kill -9 $PPID\ncommit;\n")
    assert sql("select count(*) from t; pragma integrity_check") == [str(rows), "ok"]


JOURNAL_MODES = ["delete", "wal", "truncate", "persist"]


@on_both_engines
def test_tar_round_trip(box, work, run, scale):
    check_tar(box, work, run, scale)


@on_both_engines
def test_git(box, work, run, scale):
    check_git(box, work, run, scale)


@pytest.mark.long
@on_both_engines
@pytest.mark.parametrize("journal_mode", JOURNAL_MODES)
def test_sqlite_with_concurrent_writers(box, work, scale, journal_mode):
    check_sqlite(box, work, scale, journal_mode)


@pytest.mark.long
@on_s3
def test_tar_round_trip_on_s3(any_s3, box, work, run, scale):
    check_tar(box, work, run, scale)


@pytest.mark.long
@on_s3
def test_git_on_s3(any_s3, box, work, run, scale):
    check_git(box, work, run, scale)


@pytest.mark.long
@on_s3
@pytest.mark.parametrize("journal_mode", JOURNAL_MODES)
def test_sqlite_on_s3(any_s3, box, work, scale, journal_mode):
    check_sqlite(box, work, scale, journal_mode)


def test_parallel_and_incremental_make(work, run, scale):
    require_programs("gcc", "make", "ar", "objdump")
    count, source = scale(10, 120), work / "src"
    run("mkdir src obj")
    includes = '#include "all.h"\n#include <stdio.h>\n#include <string.h>\n'
    (source / "all.h").write_text("#pragma once\n" + "".join(f"int f{i}(int);\n" for i in range(count)))
    for i in range(count):
        (source / f"f{i}.c").write_text(f'{includes}int f{i}(int x) {{ char b[64]; snprintf(b, sizeof b, "%d", x);'
                                        f' return (int)strlen(b) + {i} + {f"f{i - 1}(x)" if i else 0}; }}\n')
    (source / "main.c").write_text(f'{includes}int main(void) {{ printf("%d\\n", f{count - 1}(12345)); }}\n')
    (work / "Makefile").write_text("OBJ := $(patsubst src/%.c,obj/%.o,$(wildcard src/f*.c))\n"
                                   "prog: obj/main.o lib.a\n\tgcc -o $@ obj/main.o lib.a\n"
                                   "lib.a: $(OBJ)\n\trm -f $@ && ar rcs $@ $(OBJ)\n"
                                   "obj/%.o: src/%.c src/all.h\n\tgcc -O1 -g -MMD -c -o $@ $<\n"
                                   "-include $(OBJ:.o=.d)\n")
    expected = str(count * 5 + count * (count - 1) // 2)
    make = "env -u MAKEFLAGS -u MAKELEVEL make"
    assert run(f"{make} -s -j4; ./prog") == expected
    run(f"{make} -q")
    os.utime(source / "f3.c", (time.time() + 2,) * 2)
    run(f"{make} -q", code=1)
    assert run(f"{make} -s; ./prog") == expected
    run("objdump -h prog")
    assert run("for i in 1 2 3 4 5 6 7 8; do ./prog & done >out; wait; cat out").split() == [expected] * 8


@on_both_engines
@pytest.mark.sanitized
def test_rsync_preserves_everything(box, work, run, scale):
    require_programs("rsync", "setfacl", "setfattr")
    source, copy, back = box.mkdir("source"), work / "copy", box / "back"
    box.run("cp", "-a", sample_tree(scale("small", "large")), source / "tree")
    run("""
        mkdir -p deep/er; printf x >'name with spaces'; printf y >"$(printf 'new\\nline')"
        ln 'name with spaces' hard; ln -s 'dangling target' link; mkfifo fifo; mknod null c 1 3
        truncate -s 5M sparse; printf end >>sparse
        touch -d '2001-02-03 04:05:06.789012345' deep; chmod 2750 deep/er; chown 123:456 hard
        # The source's file system may lack extended attributes and ACLs.
        setfattr -n user.comment -v 'some value' hard || true
        setfacl -m u:1234:rw,g:99:r hard || true
        setfacl -d -m u:1234:rwx deep || true
    """, cwd=box.mkdir("source/odd"))
    run(f"rsync -aHAXS {source}/ {copy}/")
    assert run(f"rsync -aHAXSi {source}/ {copy}/ 2>&1") == ""
    assert run(f"rsync -aHAXSic {source}/ {copy}/ 2>&1") == ""
    run(f"rsync -aHAXS {copy}/ {back}/")
    assert run(f"rsync -aHAXSic {source}/ {back}/ 2>&1") == ""
    assert (copy / "odd/hard").stat().st_nlink == 2
    run(f"rsync -aHAX --delete {source}/odd/ {copy}/")
    run(f"printf changed | dd of={source}/odd/sparse bs=1 seek=1000 conv=notrunc;"
        f"touch -d 2020-01-01 {source}/odd/sparse;"
        f"rsync -aHAX --inplace --no-whole-file {source}/odd/ {copy}/; cmp {source}/odd/sparse {copy}/sparse")


@on_both_engines
def test_cp_preserves_holes(work, run, scale):
    third = scale(20, 100)  # MiB
    run(f"truncate -s {3 * third}M sparse; printf head | dd of=sparse conv=notrunc;"
        f"printf tail | dd of=sparse bs=1M seek={2 * third} conv=notrunc")
    run("cp --sparse=always sparse copy; cmp sparse copy")
    assert (work / "copy").stat().st_blocks * 512 < 10_000 * 1024
    run("cp --reflink=auto sparse clone; cmp sparse clone")
    run(f"truncate -s {third}M clone; truncate -s {3 * third}M clone; cmp -n {third * MIB} sparse clone")
    run("cmp -s sparse clone", code=1)


@on_both_engines
@pytest.mark.sanitized
def test_parallel_unpack_rename_and_remove(box, work, run, scale):
    source, archive = sample_tree(scale("small", "medium")), box / "tree.tar"
    trees = [work / f"t{i}" for i in range(scale(4, 8))]

    def run_in_parallel(commands):
        processes = [box.spawn(*command) for command in commands]
        assert [process.wait() for process in processes] == [0] * len(processes)

    run(f"tar -C {source} -cf {archive} .")
    for tree in trees:
        tree.mkdir()
    run_in_parallel(["tar", "-C", tree, "-xf", archive] for tree in trees)
    for tree in trees:
        box.assert_same_tree(source, tree)
    count = len(files_below(source))
    assert int(run("find t* -type f | wc -l")) == count * len(trees)

    run("""find t0 t1 -type f -print0 |
           xargs -0 -n 20 -P 4 sh -ec 'for f; do echo more >>"$f"; mv "$f" "$f.moved"; done' x""")
    assert {path.suffix for tree in trees[:2] for path in files_below(tree)} == {".moved"}
    run("find t0 t1 -name '*.moved' -print0 | xargs -0 -n 50 -P 4 rm")
    assert run("find t0 t1 ! -type d ! -type l") == ""

    lister = box.spawn("sh", "-c", "for i in $(seq 10); do ls -laR .; done", cwd=work, stdout=subprocess.DEVNULL)
    run_in_parallel(["rm", "-rf", tree] for tree in trees)
    lister.wait()
    assert os.listdir(work) == []


@on_both_engines
def test_concurrent_appends_lose_no_line(box, work):
    shells = [box.spawn("sh", "-ec", f'for i in $(seq 200); do echo "{number} $i" >>log; done', cwd=work)
              for number in range(4)]
    assert [shell.wait() for shell in shells] == [0] * 4
    assert len(set((work / "log").read_text().splitlines())) == 800


FIO_JOBS = {
    "sequential": "--rw=write --bs=128k",
    "random": "--rw=randwrite --bs=4k --size=8m",
    "mapped": "--rw=randwrite --bs=4k --size=8m --ioengine=mmap",
    "mapped-sequential": "--rw=write --bs=64k --ioengine=mmap",
    "direct": "--rw=write --bs=256k --direct=1",
    "direct-random": "--rw=randwrite --bs=4k --direct=1 --size=4m",
    "mixed": "--rw=randrw --bsrange=1k-300k --bs_unaligned --size=16m",
    "parallel": "--rw=randwrite --bs=8k --numjobs=4 --size=6m",
    "fsync": "--rw=randwrite --bs=4k --size=2m --fsync=16",
    "o-sync": "--rw=write --bs=16k --size=1m --sync=1",
    "libaio": "--rw=randwrite --bs=4k --size=8m --ioengine=libaio --iodepth=16",
    "pvsync2": "--rw=randwrite --bs=16k --size=8m --ioengine=pvsync2",
    "truncate": "--rw=write --bs=64k --size=8m --fallocate=truncate",
    "preallocate": "--rw=randwrite --bs=64k --size=8m --fallocate=posix",
}


@pytest.mark.long
@on_both_engines
@pytest.mark.parametrize("job", FIO_JOBS)
def test_fio_verifies_its_writes(box, work, job, scale):
    require_programs("fio")
    box.run("fio", f"--name={job}", f"--directory={work}", f"--size={scale(24, 256)}m", "--verify=crc32c",
            "--verify_fatal=1", "--do_verify=1", "--randrepeat=1", "--eta=never", *FIO_JOBS[job].split())


@pytest.mark.long
def test_dbench(box, work, scale):
    require_programs("dbench")
    loads = glob.glob("/usr/share/dbench/client.txt*") + glob.glob("/usr/share/doc/dbench/client.txt*")
    if not loads:
        pytest.skip("dbench's client.txt is not installed")
    load = Path(loads[0])
    if load.suffix == ".gz":
        load = box.write("client.txt", gzip.decompress(load.read_bytes()).decode())
    box.run("dbench", "-D", work, "-c", load, "-t", scale(1, 60), scale(4, 8))
    result = box.run("dbench", "-s", "-S", "-D", work, "-c", load, "-t", scale(1, 4), 2)
    assert not re.search("(?i)failed|error", result.output), result.output


BASIC_STRESSORS = """access chdir chmod chown dentry dir dirdeep fallocate fcntl filename flock fpunch fstat getdent hdd
    iomix link locka lockofd mknod open rename seek sendfile symlink touch unlink utime xattr""".split()
MORE_STRESSORS = """chattr copy-file dirmany dnotify dup fiemap file-ioctl fsize inotify io lease lockf readahead revio
    rotate sync-file verity""".split()
STRESSOR_SIZE_OPTIONS = {"hdd": "--hdd-bytes", "iomix": "--iomix-bytes", "seek": "--seek-size",
                         "fallocate": "--fallocate-bytes"}


def run_stressors(box, work, names, instances, seconds):
    """Runs the stressors at the same time. Skips the test if none of them is supported."""
    require_programs("stress-ng")
    known = box.run("stress-ng", "--stressors").stdout.split()
    processes = {}
    for name in filter(known.__contains__, names):
        size = [STRESSOR_SIZE_OPTIONS[name], "16m"] if name in STRESSOR_SIZE_OPTIONS else []
        processes[name] = box.spawn("stress-ng", "--temp-path", work, f"--{name}", instances, *size, "--timeout",
                                    f"{seconds}s", "--verify", "--oomable", "--quiet", log=name)
    codes = {name: process.wait(seconds * 10 + 120) for name, process in processes.items()}
    # The exit codes 3 and 4 mean that stress-ng lacks resources or support for the stressor.
    assert {name: code for name, code in codes.items() if code not in (0, 3, 4)} == {}
    if 0 not in codes.values():
        pytest.skip(f"stress-ng does not support {', '.join(names)} here")


@pytest.mark.long
@pytest.mark.parametrize("names", [BASIC_STRESSORS[i::8] for i in range(8)], ids="-".join)
def test_stress_ng_briefly(box, work, names):
    run_stressors(box, work, names, instances=1, seconds=1)


@pytest.mark.full
@pytest.mark.parametrize("name", BASIC_STRESSORS + MORE_STRESSORS)
def test_stress_ng(box, work, name):
    run_stressors(box, work, [name], instances=2, seconds=10)
    if name == "chattr":  # The instances share a file, so one can restore a flag that the other has set.
        box.run("chattr", "-R", "-ia", work)
