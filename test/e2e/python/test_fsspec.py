"""The fsspec file system: fsspec's own abstract test suite, and pandas and PyArrow in the same process."""
import errno
import os
import pickle
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

import fsspec
import fsspec.generic
import pytest
from fsspec.tests import abstract

from harness.cluster import Cluster
from harness.util import full


@pytest.fixture(scope="module")
def cluster(module_box):
    """It has two MDS, so that URLs have several addresses."""
    return Cluster(module_box).up("--etcd", 1, "--mds", 2)


@pytest.fixture(scope="module")
def shared(partitioned_fs):
    fs, _ = fsspec.url_to_fs(partitioned_fs.url.replace("mds://", "curvefs://"))
    yield fs
    fs.client.close()


class Fixtures(abstract.AbstractFixtures):
    @pytest.fixture
    def fs(self, shared):
        return shared

    @pytest.fixture
    def fs_path(self, fs):
        path = f"/{uuid.uuid4().hex}"
        fs.mkdir(path)
        return path

    @pytest.fixture
    def url(self, fs, fs_path):
        return fs.unstrip_protocol(fs_path)


@pytest.mark.long
class TestAbstractSuite(Fixtures, *(suite for name, suite in vars(abstract).items() if name.endswith("Tests"))):
    @pytest.fixture(params=["cluster-path", full("absolute-path")])
    def fs_path(self, request, fs):
        path = f"/{uuid.uuid4().hex}"
        fs.mkdir(path)
        return fs.unstrip_protocol(path).removeprefix("curvefs://") if request.param == "cluster-path" else path


class TestOperations(Fixtures):
    def test_threads_and_pickled_copies_share_one_client(self, fs, url):
        with ThreadPoolExecutor(1) as pool:
            assert pool.submit(fsspec.url_to_fs, url).result()[0].client is fs.client
        assert pickle.loads(pickle.dumps(fs)).client is fs.client

    def test_instance_without_a_source_accepts_the_paths_that_it_returns(self, fs, url):
        bare = fsspec.filesystem("curvefs", asynchronous=True)
        with bare.transaction:
            bare.write_text(f"{url}/file", "x")
        [path] = bare.ls(url, detail=False)
        assert bare.find(url) == fs.glob(f"{url}/*") == [bare.info(path)["name"]] == [path]
        assert bare.unstrip_protocol(path) == f"curvefs://{path}" == f"{url}/file"
        assert bare.cat(path) == b"x"
        with pytest.raises(ValueError, match="name the file system"):
            bare.ls("/")
        with pytest.raises(ValueError, match="not a valid URL"):
            fs.ls("curvefs://host:port/demo")

    def test_url_of_another_file_system_leads_there(self, box, fs_path, url):
        fs = fsspec.filesystem("curvefs", source=box / "fs")
        with fs.client:
            paths = [f"{fs_path}/file", f"{url}/file"]
            fs.pipe(paths[0], b"old")
            fs.copy(*paths)
            fs.pipe(paths[0], b"new")
            with pytest.raises(OSError) as failure:
                fs.mv(*paths)
            assert failure.value.errno == errno.EXDEV
            assert fs.cat_ranges(paths, None, None) == [b"new", b"old"]

    def test_rsync_copies_in_every_direction(self, box, url):
        for name in ("a", "a[1]"):
            (box.mkdir("in/dir") / name).write_text(name)
        places = [f"file://{box / 'in'}", f"{url}/one", f"{url}/two", f"file://{box / 'out'}"]
        for source, target in zip(places, places[1:]):
            fsspec.generic.rsync(source, target)
        box.assert_same_tree(box / "in", box / "out")

    def test_blockcache_stores_the_blocks_that_were_read(self, box, fs, url):
        cached, path = fsspec.url_to_fs(f"blockcache::{url}/file", cache_storage=str(box / "cache"))
        fs.pipe(path, b"a" * 8192)
        with cached.open(path, block_size=4096) as file:
            assert file.read(1) == b"a"
        fs.pipe(path, b"b" * 8192)
        with cached.open(path, block_size=4096) as file:
            assert file.read() == b"a" * 4096 + b"b" * 4096

    @pytest.mark.parametrize("method", ["copy", "get"])
    def test_recursive_copy_handles_symbolic_links(self, box, fs, fs_path, url, method):
        links = {"to-dir": "dir", "to-parent": "..", "dangling": "missing", "loop": "loop"}
        fs.pipe(f"{url}/tree/dir/file", b"x")
        for name, destination in {**links, "to-file": "dir/file", "../named": "tree"}.items():
            fs.client.symlink(destination, f"{fs_path}/tree/{name}")
        calls, target = (os, str(box / "out")) if method == "get" else (fs.client, f"{fs_path}/out")
        getattr(fs, method)(f"{url}/named/", target, recursive=True)
        assert {name: calls.readlink(f"{target}/{name}") for name in links} == links
        assert calls.lstat(f"{target}/to-file").st_size == 1

        # A second copy must not write through a link that the first one created.
        fs.mv(f"{url}/tree/to-file", f"{url}/tree/dangling")
        getattr(fs, method)(f"{url}/named/", target, recursive=True)
        assert calls.lstat(f"{target}/dangling").st_size == 1

    @pytest.mark.parametrize("pattern, target, expected", [
        ("**", "new", "b/sub/z new/sub/x new/x new/y"),
        ("**", "b", "b/sub/x b/sub/z b/x b/y"),
        ("**/x", "b", "a/y b/sub/x b/sub/z b/x"),
        ("**", "a", "a/sub/x a/x a/y b/sub/z"),
    ])
    def test_mv_of_a_pattern_preserves_the_tree(self, fs, fs_path, url, pattern, target, expected):
        fs.pipe({f"{url}/{name}": b"" for name in ("a/x", "a/y", "a/sub/x", "b/sub/z")})
        fs.mv(f"{url}/a/{pattern}", f"{url}/{target}", recursive=True)
        assert fs.find(fs_path) == [f"{fs_path}/{name}" for name in expected.split()]

    def test_mv_of_a_pattern_does_not_overwrite_its_sources(self, fs, url):
        fs.pipe({f"{url}/a/x": b"outer", f"{url}/a/a/x": b"inner"})
        with pytest.raises(ValueError, match="one of its sources"):
            fs.mv(f"{url}/a/**", url)

    def test_pickled_file_continues_at_its_position(self, fs, url):
        fs.pipe(f"{url}/file", b"abc")
        with fs.open(f"{url}/file") as file:
            file.read(1)
            assert pickle.loads(pickle.dumps(file)).read() == b"bc"

    def test_ranges_work_like_slices(self, fs, fs_path):
        path, data = f"{fs_path}/file", b"0123456789"
        fs.pipe(path, data)
        limits = [None, 0, 3, 20, -2, -20]
        for start in limits:
            assert fs.cat_ranges([path] * len(limits), start, limits) == [data[start:end] for end in limits]
        assert isinstance(fs.cat_ranges([f"{path}2"], -1, None)[0], FileNotFoundError)
        assert fs.cat([path, f"{path}2"], on_error="omit") == fs.cat(fs_path, recursive=True) == {path: data}

    def test_rm_follows_neither_links_nor_brackets(self, fs, fs_path):
        fs.pipe({f"{fs_path}/{name}": b"x" for name in ("keep/file", "[k]eep/file")})
        for link in ("link", "[k]eep/link"):
            fs.client.symlink(f"{fs_path}/keep", f"{fs_path}/{link}")
        fs.rm([f"{fs_path}/link", f"{fs_path}/[k]eep"], recursive=True)
        assert fs.find(fs_path) == [f"{fs_path}/keep/file"]

    def test_existing_name_is_not_a_pattern(self, fs, fs_path):
        path, link, other = (f"{fs_path}/{name}" for name in ("a[1]", "[a]1", "a1"))
        fs.pipe({path: b"right", other: b"other"})
        assert fs.cat(path) == b"right"
        assert fs.cat([path]) == {path: b"right"}
        fs.client.symlink("missing", link)
        fs.rm(link)
        assert fs.find(fs_path) == [other, path]

    def test_mv_renames(self, fs, fs_path):
        fs.pipe(f"{fs_path}/a/file", b"x")
        inode = fs.info(f"{fs_path}/a/file")["ino"]
        fs.mv(f"{fs_path}/a", f"{fs_path}/b")
        fs.mv(f"{fs_path}/b/f*", f"{fs_path}/c")
        assert {name: info["ino"] for name, info in fs.find(fs_path, detail=True).items()} == {f"{fs_path}/c/file": inode}

    def test_transaction_publishes_files_only_at_its_end(self, fs, fs_path):
        with fs.transaction:
            fs.pipe(f"{fs_path}/file", b"committed")
            assert not fs.exists(f"{fs_path}/file")
        with pytest.raises(KeyError), fs.transaction:
            fs.pipe(f"{fs_path}/file", b"discarded")
            raise KeyError
        assert fs.cat(fs_path, recursive=True) == {f"{fs_path}/file": b"committed"}

    @pytest.mark.parametrize("compression", [None, "gzip"])
    @pytest.mark.parametrize("mode, data", [("wb", b"data"), ("w", "data")])
    @pytest.mark.parametrize("scope", ["client", "transaction"])
    def test_files_that_are_left_open_keep_their_data(self, fs, fs_path, scope, mode, data, compression):
        with getattr(fs, scope):
            file = fs.open(f"{fs_path}/file", mode, compression=compression)
            file.write(data)
        with fs.open(f"{fs_path}/file", compression=compression) as stored:
            assert stored.read() == b"data"

    @pytest.mark.parametrize("mode", [0o600, 0o775])
    def test_transaction_keeps_the_mode_of_a_replaced_file(self, fs, fs_path, mode):
        fs.touch(f"{fs_path}/file")
        fs.chmod(f"{fs_path}/file", mode)
        with fs.transaction:
            fs.pipe(f"{fs_path}/file", b"secret")
        assert fs.info(f"{fs_path}/file")["mode"] & 0o777 == mode

    def test_large_file_is_copied_between_partitions(self, fs, fs_path):
        data = os.urandom(5 << 20)
        fs.pipe(f"{fs_path}/file", data)
        for number in range(3):
            fs.copy(f"{fs_path}/file", f"{fs_path}-{number}/copy")
            assert fs.cat(f"{fs_path}-{number}/copy") == data

    @pytest.mark.long
    def test_pandas_and_pyarrow_read_and_write_parquet(self, box, partitioned_fs, fs, fs_path, url):
        import pandas  # `make test` collects this file without these libraries.
        import pyarrow.dataset
        import pyarrow.parquet

        frame = pandas.DataFrame({"number": range(200_000), "label": ["a", "b"] * 100_000})
        frame.to_parquet(f"{url}/one.parquet")
        assert pandas.read_parquet(f"{url}/one.parquet").equals(frame)
        mount = partitioned_fs.cluster.fs(box, partitioned_fs.name).mount()
        assert pandas.read_parquet(mount / fs_path[1:] / "one.parquet").equals(frame)
        frame.head().to_csv(f"{url}/head.csv.gz", index=False)
        assert pandas.read_csv(f"{url}/head.csv.gz").equals(frame.head())

        table = pyarrow.parquet.read_table(f"{fs_path}/one.parquet", filesystem=fs)
        pyarrow.parquet.write_to_dataset(table, f"{fs_path}/parts", partition_cols=["label"], filesystem=fs)
        parts = pyarrow.dataset.dataset(f"{fs_path}/parts", partitioning="hive", filesystem=fs)
        assert parts.to_table(filter=pyarrow.dataset.field("label") == "b").num_rows == 100_000
        assert pandas.read_parquet(f"{url}/parts")["number"].sum() == frame["number"].sum()

    @pytest.mark.long
    @pytest.mark.parametrize("imports", ["curvefs, pyarrow.flight, pyarrow.orc", "pyarrow.flight, pyarrow.orc, curvefs"])
    def test_copies_of_grpc_and_protobuf_in_pyarrow_do_not_clash(self, box, url, imports):
        script = f"""if True:
            import {imports}, pandas
            class Server(pyarrow.flight.FlightServerBase):
                def do_get(self, context, ticket):
                    return pyarrow.flight.RecordBatchStream(pyarrow.table(pandas.read_orc("{url}/file.orc")))
            pandas.DataFrame({{"x": [1, 2]}}).to_orc("{url}/file.orc")
            with Server("grpc://127.0.0.1:0") as server, pyarrow.flight.connect(("127.0.0.1", server.port)) as client:
                print(client.do_get(pyarrow.flight.Ticket(b"")).read_all().to_pydict())
        """
        assert box.run(sys.executable, "-c", script).stdout == "{'x': [1, 2]}\n"


def test_standalone_file_system_is_named_by_an_option(box):
    with fsspec.open("curvefs:///dir/file", "w", source=box / "fs") as file:
        file.write("text")
    with fsspec.filesystem("curvefs", source=box / "fs").client as client:
        assert client.read_file("dir/file") == b"text"


def test_transaction_does_not_commit_a_file_whose_write_failed(box):
    fs = fsspec.filesystem("curvefs", source=box / "fs", capacity="2MiB")
    with fs.client:
        fs.pipe("/file", b"old")
        with pytest.raises(OSError, match="not committed"), fs.transaction, pytest.raises(OSError):
            fs.pipe("/file", bytes(5 << 20))
        assert fs.cat("/", recursive=True) == {"/file": b"old"}


def test_rm_refuses_the_top_directory(shared):
    for top in ("/", shared.unstrip_protocol("/")):
        with pytest.raises(OSError, match="top directory"):
            shared.rm(top, recursive=True)
