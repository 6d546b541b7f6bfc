"""The installed form of libcurvefs. src/library tests its functions, and python/ tests them in a cluster."""
import re
from pathlib import Path

import pytest

EXAMPLES = Path(__file__).resolve().parents[2] / "examples"
EXAMPLE_OUTPUT = "hello, world\ngreeting: 13 bytes\n"


@pytest.fixture(scope="module")
def prefix(module_box, build_dir):
    """An installation that has been moved, as an unpacked tarball is."""
    module_box.run("cmake", "--install", build_dir, "--component", "library", "--prefix", module_box / "staged")
    return (module_box / "staged").rename(module_box / "prefix")


def test_library_exports_exactly_the_functions_of_its_header(box, prefix):
    declared = re.findall(r"^\w.* (curvefs_\w+)\(", (prefix / "include/curvefs/curvefs.h").read_text(), re.M)
    symbols = box.run("nm", "--dynamic", "--defined-only", "--format=just-symbols", prefix / "lib/libcurvefs.so").stdout
    assert {symbol.partition("@")[0] for symbol in symbols.split()} - {"CURVEFS_0.1"} == set(declared)


def test_library_does_not_load_grpc(box, prefix):
    library = prefix / "lib/libcurvefs.so"
    loaded = box.run("ldd", library).stdout
    assert "libc.so" in loaded and "grpc" not in loaded
    assert b"GRPC_VERBOSITY" not in library.read_bytes()  # The portable build would link it statically.


def test_example_builds_with_pkg_config_and_writes_to_a_cluster(box, prefix, cluster_fs):
    flags = box.run("pkg-config", "--cflags", "--libs", "curvefs", env={"PKG_CONFIG_PATH": prefix / "lib/pkgconfig"})
    box.run("cc", "-std=c99", "-pedantic", "-Wall", "-Wextra", "-Werror", EXAMPLES / "hello.c", "-o", box / "hello",
            *flags.stdout.split(), f"-Wl,-rpath,{prefix}/lib")
    mount = cluster_fs.mount()
    assert box.run(box / "hello", cluster_fs.url).output == EXAMPLE_OUTPUT
    assert (mount / "example/greeting").read_text() == "hello, world\n"
    box.run(box / "hello", cluster_fs.url, "read-only", code=1, says="open /example/greeting: Read-only file system")


@pytest.mark.long
def test_example_builds_with_cmake_and_creates_a_standalone_file_system(box, prefix, standalone):
    box.run("cmake", "-S", EXAMPLES, "-B", box / "build", f"-DCMAKE_PREFIX_PATH={prefix}")
    box.run("cmake", "--build", box / "build")
    assert box.run(box / "build/hello", standalone.dir).output == EXAMPLE_OUTPUT
    with standalone.mount() as mount:
        assert (mount / "example/greeting").read_text() == "hello, world\n"
        box.run(box / "build/hello", standalone.dir, code=1, says="is in use")
    standalone.assert_clean_after_gc()
