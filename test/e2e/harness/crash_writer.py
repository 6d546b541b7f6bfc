"""Runs crash_writer.cc, a workload that records in a manifest what it has made durable."""
import random
import time

from harness.util import read_log, wait_until


class CrashWriter:
    def __init__(self, box, name="writer"):
        self._box, self._name = box, name
        self._program = box.program("test/e2e/crash_writer")
        self.manifest = box.write(f"{name}.manifest", "")

    def start(self, directory, threads, seed, seconds=0):
        """Starts the workload. With `seconds` 0, it runs until it is killed or the file system fails."""
        return self._box.spawn(self._program, "run", directory, self.manifest, "--threads", threads,
                               "--seed", seed, "--seconds", seconds, log=self._name)

    def run(self, directory, threads, seed, seconds):
        assert self.start(directory, threads, seed, seconds).wait() == 0, self.output()

    def output(self):
        return read_log(self._box / f"{self._name}.log")

    def wait_for_progress(self, records=20):
        """Waits until the manifest has grown by `records` lines."""
        target = self.position() + records
        wait_until(lambda: self.position() > target, "the writer makes progress")

    def position(self):
        """Returns the number of lines in the manifest."""
        return self.manifest.read_bytes().count(b"\n")

    def withdraw_promises(self, position):
        """Marks the paths as unknown that the stopped writer has recorded since `position`."""
        paths = [line.split("\t")[1] for line in self.manifest.read_text().splitlines()[position:]]
        with open(self.manifest, "a") as manifest:
            manifest.writelines(f"D\t{path}\t0\t0\t0\t0\n" for path in paths)

    def verify(self, directory):
        """Checks that `directory` has everything in the manifest."""
        self._box.run(self._program, "verify", directory, self.manifest, timeout=900)

    def assert_detects_lost_file(self, directory):
        """Tests the checker: it must report a manifest entry for a file that was never written."""
        forged = self._box.write("forged.manifest", self.manifest.read_text())
        self._box.run(self._program, "lie", forged)
        result = self._box.run(self._program, "verify", directory, forged, code=None, timeout=900,
                               says="^LOST .*never-written")
        assert result.code != 0


def sleep_until_crash(longest, shortest=0.1):
    """Sleeps for a random number of seconds, so that each crash interrupts a different operation."""
    time.sleep(random.uniform(shortest, longest))
