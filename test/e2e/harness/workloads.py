"""Background workloads that run while a test injects faults, and the checks of what they leave."""
import collections
import errno
import functools
import itertools
import mmap
import os
import random
import time

from harness.filesystem import mount_point_of
from harness.util import DEADLINE, KIB, MIB, retry, wait_until, write_synced


def used_space(path):
    stats = os.statvfs(path)
    return (stats.f_blocks - stats.f_bfree) * stats.f_frsize


def random_data(seed, size):
    return random.Random(seed).randbytes(size)


def fill_with_mixed_files(mount, files, target_bytes, rng, prefix=""):
    """Adds files of 1 KiB to 16 MiB until the sizes of all `files` add up to `target_bytes`.

    `files` maps each name to a function that returns the file's data. A write that finds the file system full is
    retried, because deleted files free their space in the background.
    """
    remaining = target_bytes - sum(data.args[1] for data in files.values())
    while remaining > 0:
        size = min(remaining, int(KIB * (16 * MIB / KIB) ** rng.random()))
        seed = rng.getrandbits(64)
        name = f"{prefix}{seed:x}"
        files[name] = functools.partial(random_data, seed, size)
        retry(lambda: write_synced(mount / name, files[name]()), f"{name} fits with {remaining} bytes to go")
        remaining -= size


class Workload:
    """Repeats step() in a child process until stop() is called or an operation fails."""

    def __init__(self, box, directory=None):
        """sync() applies to the mount that contains `directory`."""
        self._shared = memoryview(mmap.mmap(-1, 16)).cast("q")  # completed steps, and the stop flag
        self._mount_point = directory and mount_point_of(directory)
        self._child = box.fork(self._run)

    def sync(self):
        """Makes everything durable, and raises EIO if the mount has lost anything since the first step."""
        os.fsync(self._mount_fd)

    def step(self):
        raise NotImplementedError

    def finish(self):
        """Runs after the last step, unless an operation has failed."""

    def result(self):
        """Returns what stop() passes to the parent process."""
        return None

    @property
    def steps(self):
        return self._shared[0]

    def _run(self):
        try:
            self._mount_fd = self._mount_point and os.open(self._mount_point, os.O_RDONLY)
            while not self._shared[1]:
                self.step()
                self._shared[0] += 1
            self.finish()
        except OSError as error:
            return self.result(), str(error)
        return self.result(), None

    def running(self):
        return self._child.running()

    def wait_for_progress(self, steps=10):
        target = self.steps + steps
        wait_until(lambda: self.steps >= target or not self.running(), "the workload makes progress", 2 * DEADLINE)
        assert self.steps >= target, f"the workload failed: {self._child.join()[1]}"

    def stop(self, allow_error=False):
        self._shared[1] = 1
        result, error = self._child.join()
        assert allow_error or error is None, f"the workload failed: {error}"
        return result


class SyncedFiles(Workload):
    """Creates, syncs and renames numbered files in a new directory."""

    def __init__(self, box, directory):
        self._directory = directory
        directory.mkdir()
        super().__init__(box)

    def step(self):
        write_synced(self._directory / "new", b"file %d" % self.steps)
        os.rename(self._directory / "new", self._directory / str(self.steps))

    def verify(self, directory):
        """Checks the files, after stop(), through any mount."""
        assert len(os.listdir(directory)) == self.steps
        assert [i for i in range(self.steps) if (directory / str(i)).read_bytes() != b"file %d" % i] == []


class Snapshots(Workload):
    """Takes a snapshot every few seconds, through each mount in turn, and retains every tenth. Commands may fail."""

    def __init__(self, box, paths):
        self._box, self._paths = box, paths
        super().__init__(box)

    def step(self):
        for command, number in ("create", self.steps), ("delete", self.steps - 2):
            if command == "create" or number % 10 != 0:
                self._box.curvefs("snapshot", command, self._paths[self.steps % len(self._paths)], f"s{number}",
                                  code=None, timeout=10 * DEADLINE)
        time.sleep(2)


class Sequence(Workload):
    """Creates numbered files in an empty directory, and syncs after `sync_rate` of them, chosen at random.

    The odd ones are written under a temporary name and renamed. Each step ends with `pause` seconds of sleep.
    """

    SIZES = [1, 100, 700, 20, 5000, 300, 10, 70_000, 50]

    def __init__(self, box, directory, sync_rate, pause=0):
        self._directory, self._sync_rate, self._pause = directory, sync_rate, pause
        self._synced = memoryview(mmap.mmap(-1, 8)).cast("q")  # the number of files before the last fsync
        self._seen = 0  # the number of names that another mount has listed
        super().__init__(box, directory)

    @classmethod
    def data_of(cls, number):
        return bytes([1 + number % 255]) * cls.SIZES[number % len(cls.SIZES)]

    @staticmethod
    def _numbers_in(directory):
        return sorted(int(name) for name in os.listdir(directory) if name != "new")

    def step(self):
        path = self._directory / str(self.steps)
        if self.steps % 2:
            path.with_name("new").write_bytes(self.data_of(self.steps))
            path.with_name("new").rename(path)
        else:
            path.write_bytes(self.data_of(self.steps))
        if random.random() < self._sync_rate:
            self.sync()
            self._synced[0] = self.steps + 1
        time.sleep(self._pause)

    def observe(self, directory):
        """Lists the files through another mount, which must see all completed ones and makes them durable."""
        completed = self.steps
        self._seen = max(self._seen, len(self._numbers_in(directory)))
        return completed <= self._seen

    def verify(self, directory, fenced=False):
        """Checks the files after a crash of the mount, and returns their number.

        A mount that was `fenced` continues after its loss, so the files that were not durable can have a gap, or
        can lack their data unless they were renamed.
        """
        numbers = self._numbers_in(directory)
        ordered = max(self._synced[0], self._seen, 0 if fenced else len(numbers))
        assert numbers[:ordered] == list(range(ordered)), f"{self._synced[0]} were synced and {self._seen} seen"
        for number in numbers:
            data, expected = (directory / str(number)).read_bytes(), self.data_of(number)
            complete = number < self._synced[0] or number % 2 == 1 or (not fenced and number < ordered - 1)
            intact = data == expected if complete else expected.startswith(data)
            assert intact, f"{directory}/{number} has {len(data)} of {len(expected)} bytes, {data.count(0)} zeros"
        return len(numbers)


class RenameStorm(Workload):
    """Renames, links and removes entries between the directories d0 to d5, which are in different partitions.

    Each storm has its own files and directories. All storms also move the directories s0 to s5, even into each
    other. stop() returns a model of the acknowledged operations for find_problems(). If the storm has failed, the
    operations since its last fsync are in doubt.
    """

    COUNT = 6
    RACE_ERRORS = {errno.ENOENT, errno.EEXIST, errno.ENOTEMPTY, errno.EINVAL, errno.ELOOP}

    @classmethod
    def create_directories(cls, root):
        for i in range(cls.COUNT):
            os.makedirs(f"{root}/d{i}/s{i}")

    def __init__(self, box, root, name, after_loss=False):
        """With `after_loss`, the mount has lost changes earlier, so each shared directory can make one rename fail."""
        self._allowed_refusals = self.COUNT if after_loss else 0
        self._root, self._name, self._rng = root, name, random.Random(name)
        self._files = {}  # the paths of each file, by its id, which is also its data
        self._directories = {}  # the path of each directory, by its id
        self._in_doubt = set()  # the ids of the entries that were modified since the last fsync
        self._unsynced = set()  # those of them that were also created since then
        self._ids = self._shared_moves = self._stale_errors = 0
        super().__init__(box, root)

    def result(self):
        return {"links": {key: len(paths) for key, paths in self._files.items()},
                "directories": set(self._directories), "in_doubt": self._in_doubt, "unsynced": self._unsynced}

    def _new_id(self):
        self._ids += 1
        return f"{self._name}.{self._ids}"

    def _new_entry(self):
        key = self._new_id()
        self._in_doubt.add(key)
        self._unsynced.add(key)
        return key

    def _pick(self, entries):
        key = self._rng.choice(list(entries))
        self._in_doubt.add(key)
        return key

    def _top(self):
        return f"{self._root}/d{self._rng.randrange(self.COUNT)}"

    def step(self):
        (operation,) = self._rng.choices(
            [self._create, self._rename, self._link, self._unlink, self._mkdir, self._rename_directory, self._rmdir,
             self._rename_shared_directory, self._mkdir_in_root], [1, 3, 1, 1, 1, 2, 1, 2, 1])
        (operation if self._files else self._create)()
        if self._rng.random() < 0.1:
            self.finish()

    def finish(self):
        self.sync()
        self._in_doubt.clear()
        self._unsynced.clear()

    def _create(self):
        key = self._new_entry()
        path = f"{self._top()}/{key}"
        with open(path, "x") as file:
            file.write(key)
        self._files[key] = [path]

    def _pick_link(self):
        paths = self._files[self._pick(self._files)]
        return paths, self._rng.randrange(len(paths))

    def _rename(self):
        (paths, i), target = self._pick_link(), f"{self._top()}/{self._new_id()}"
        os.rename(paths[i], target)
        paths[i] = target

    def _link(self):
        (paths, i), target = self._pick_link(), f"{self._top()}/{self._new_id()}"
        os.link(paths[i], target)
        paths.append(target)

    def _unlink(self):
        paths, i = self._pick_link()
        if len(paths) > 1:
            os.unlink(paths[i])
            del paths[i]

    def _mkdir(self):
        key = self._new_entry()
        path = f"{self._top()}/{key}.dir"
        os.mkdir(path)
        self._directories[key] = path

    def _rename_directory(self):
        if self._directories:
            key = self._pick(self._directories)
            target = f"{self._top()}/{self._new_id()}+{key}.dir"
            os.rename(self._directories[key], target)
            self._directories[key] = target

    def _rmdir(self):
        if self._directories:
            key = self._pick(self._directories)
            os.rmdir(self._directories[key])
            del self._directories[key]

    def _mkdir_in_root(self):
        path = f"{self._root}/{self._new_entry()}.dir"
        os.mkdir(path)
        os.rmdir(path)

    def _rename_shared_directory(self):
        a, b = self._rng.sample(range(self.COUNT), 2)
        sources = [f"{self._root}/d{i}/{name}" for i in range(self.COUNT) for name in (f"s{a}", f"s{b}/s{a}")]
        self._rng.shuffle(sources)
        target = f"{self._top()}/" + self._rng.choice([f"s{a}", f"s{a}", f"s{b}/s{a}"])
        for source in sources:
            try:
                os.rename(source, target)
                self._shared_moves += 1
                return
            except OSError as error:
                if error.errno == errno.EIO and self._allowed_refusals > 0:
                    self._allowed_refusals -= 1
                    return
                # The kernel returns ESTALE if it cannot apply another mount's rename because a local call is
                # using the old name (src/client/fuse/directory_aliases.h). That must be rare.
                self._stale_errors += error.errno == errno.ESTALE
                tolerated = error.errno == errno.ESTALE and self._stale_errors <= 3 + self._shared_moves // 50
                if error.errno not in self.RACE_ERRORS and not tolerated:
                    raise

    @classmethod
    def find_problems(cls, root, models):
        """Walks the tree, and returns its inconsistencies and its differences from the models."""
        problems, visited, shared, directories = [], set(), [], []
        shared_names = [f"s{i}" for i in range(cls.COUNT)]
        names, link_counts = collections.Counter(), {}  # by inode
        inodes = collections.defaultdict(set)  # by file id

        def walk(path, depth):
            info = os.lstat(path)
            if info.st_ino in visited or depth > 50:
                problems.append(f"{path}: the directory has two names or is in a loop")
                return
            visited.add(info.st_ino)
            subdirectories = 0
            for entry in list(os.scandir(path)):
                child = os.lstat(entry.path)
                if child.st_ino != entry.inode():
                    problems.append(f"{entry.path}: readdir has inode {entry.inode()}, stat has {child.st_ino}")
                if entry.is_dir(follow_symlinks=False):
                    subdirectories += 1
                    if entry.name in shared_names:
                        shared.append(entry.name)
                    if entry.name.endswith(".dir"):
                        directories.append(entry.name.removesuffix(".dir").rpartition("+")[2])
                    walk(entry.path, depth + 1)
                    continue
                names[child.st_ino] += 1
                link_counts[child.st_ino] = child.st_nlink
                with open(entry.path) as file:
                    inodes[file.read()].add(child.st_ino)
            if info.st_nlink != 2 + subdirectories:
                problems.append(f"{path}: {info.st_nlink} links, but {subdirectories} subdirectories")
            os.utime(path)  # blocks if a transaction has left the directory locked

        walk(str(root), 0)
        problems += [f"inode {inode}: {link_counts[inode]} links, but {count} names"
                     for inode, count in names.items() if link_counts[inode] != count]
        if sorted(shared) != shared_names:
            problems.append(f"the shared directories are {sorted(shared)}")
        in_doubt, unsynced, expected = ({key for model in models for key in model[field]}
                                        for field in ("in_doubt", "unsynced", "directories"))
        links = {key: count for model in models for key, count in model["links"].items()}
        for key, count in links.items():
            found = [names[inode] for inode in inodes.get(key, ())]
            if key not in unsynced and (len(found) != 1 if key in in_doubt else found != [count]):
                problems.append(f"file {key}: expected one inode with {count} names, found {found}")
        problems += [f"file {key!r} was never created" for key in inodes.keys() - links.keys() - in_doubt - {""}]
        problems += [f"directory {key}: exists {directories.count(key)} times, expected {int(key in expected)}"
                     for key in (expected ^ set(directories)) - in_doubt]
        if len(set(directories)) != len(directories):
            problems.append("a renamed directory also exists under its old name")
        return problems


def fill_until_full(directory, data):
    """Writes `data` to the files 0, 1, ... without fsync until ENOSPC. Returns the number that were closed."""
    for count in itertools.count():
        try:
            (directory / str(count)).write_bytes(data)
        except OSError as error:
            assert error.errno == errno.ENOSPC, error
            return count
