"""Background workloads that run while a test injects faults, and the checks of what they leave."""
import collections
import errno
import mmap
import os
import random

from harness.util import DEADLINE, wait_until, write_synced


class Workload:
    """Repeats step() in a child process until stop() is called or an operation fails."""

    def __init__(self, box):
        self._shared = memoryview(mmap.mmap(-1, 16)).cast("q")  # completed steps, and the stop flag
        self._child = box.fork(self._run)

    def step(self):
        raise NotImplementedError

    def result(self):
        """Returns what stop() passes to the parent process."""
        return None

    @property
    def steps(self):
        return self._shared[0]

    def _run(self):
        try:
            while not self._shared[1]:
                self.step()
                self._shared[0] += 1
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


class RenameStorm(Workload):
    """Renames, links and removes entries between the directories d0 to d5, which are in different partitions.

    Each storm has its own files and directories. All storms also move the directories s0 to s5, even into each
    other. stop() returns a model of the acknowledged operations for find_problems().
    """

    COUNT = 6
    RACE_ERRORS = {errno.ENOENT, errno.EEXIST, errno.ENOTEMPTY, errno.EINVAL, errno.ELOOP}

    @classmethod
    def create_directories(cls, root):
        for i in range(cls.COUNT):
            os.makedirs(f"{root}/d{i}/s{i}")

    def __init__(self, box, root, name):
        self._root, self._name, self._rng = root, name, random.Random(name)
        self._files = {}  # the paths of each file, by its id, which is also its data
        self._directories = {}  # the path of each directory, by its id
        self._in_doubt = None  # the id of the entry whose operation is in progress
        self._ids = self._shared_moves = self._stale_errors = 0
        super().__init__(box)

    def result(self):
        return {"links": {key: len(paths) for key, paths in self._files.items()},
                "directories": len(self._directories), "in_doubt": self._in_doubt}

    def _new_id(self):
        self._ids += 1
        return f"{self._name}.{self._ids}"

    def _top(self):
        return f"{self._root}/d{self._rng.randrange(self.COUNT)}"

    def step(self):
        (operation,) = self._rng.choices(
            [self._create, self._rename, self._link, self._unlink, self._mkdir, self._rename_directory, self._rmdir,
             self._rename_shared_directory, self._mkdir_in_root], [1, 3, 1, 1, 1, 2, 1, 2, 1])
        (operation if self._files else self._create)()
        self._in_doubt = None

    def _create(self):
        self._in_doubt = key = self._new_id()
        path = f"{self._top()}/{key}"
        with open(path, "x") as file:
            file.write(key)
        self._files[key] = [path]

    def _pick_link(self):
        self._in_doubt = self._rng.choice(list(self._files))
        paths = self._files[self._in_doubt]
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
        self._in_doubt = key = self._new_id()
        path = f"{self._top()}/{key}.dir"
        os.mkdir(path)
        self._directories[key] = path

    def _rename_directory(self):
        if self._directories:
            self._in_doubt = key = self._rng.choice(list(self._directories))
            target = f"{self._top()}/{self._new_id()}.dir"
            os.rename(self._directories[key], target)
            self._directories[key] = target

    def _rmdir(self):
        if self._directories:
            self._in_doubt = key = self._rng.choice(list(self._directories))
            os.rmdir(self._directories[key])
            del self._directories[key]

    def _mkdir_in_root(self):
        path = f"{self._root}/{self._new_id()}.dir"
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
                # The kernel returns ESTALE if it cannot apply another mount's rename because a local call is
                # using the old name (src/fuse/directory_aliases.h). That must be rare.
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
            in_trash = path.startswith(f"{root}/.trash")  # must be consistent, but is not in the models
            subdirectories = 0
            for entry in list(os.scandir(path)):
                child = os.lstat(entry.path)
                if child.st_ino != entry.inode():
                    problems.append(f"{entry.path}: readdir has inode {entry.inode()}, stat has {child.st_ino}")
                if entry.is_dir(follow_symlinks=False):
                    subdirectories += 1
                    if entry.name in shared_names:
                        shared.append(entry.name)
                    if entry.name.endswith(".dir") and not in_trash:
                        directories.append(entry.path)
                    walk(entry.path, depth + 1)
                    continue
                names[child.st_ino] += 1
                link_counts[child.st_ino] = child.st_nlink
                if not in_trash:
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
        in_doubt = {model["in_doubt"] for model in models} - {None}
        links = {key: count for model in models for key, count in model["links"].items()}
        for key, count in links.items():
            found = [names[inode] for inode in inodes.get(key, ())]
            if key not in in_doubt and found != [count]:
                problems.append(f"file {key}: expected one inode with {count} names, found {found}")
        problems += [f"file {key!r} was never created" for key in inodes.keys() - links.keys() - in_doubt - {""}]
        expected = sum(model["directories"] for model in models)
        if abs(len(directories) - expected) > len(in_doubt) + len(models):
            problems.append(f"{len(directories)} directories exist, but {expected} were acknowledged")
        return problems
