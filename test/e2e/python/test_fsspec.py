"""The fsspec file system: fsspec's own abstract test suite, and pandas and PyArrow in the same process."""
import os
import pickle
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor

import fsspec
import pandas
import pyarrow.dataset
import pyarrow.parquet
import pytest
from fsspec.tests import abstract

from harness.cluster import Cluster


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


class TestAbstractSuite(Fixtures, *(suite for name, suite in vars(abstract).items() if name.endswith("Tests"))):
    pass


class TestOperations(Fixtures):
    def test_threads_and_pickled_copies_share_one_client(self, fs, url):
        with ThreadPoolExecutor(1) as pool:
            assert pool.submit(fsspec.url_to_fs, url).result()[0].client is fs.client
        assert pickle.loads(pickle.dumps(fs)).client is fs.client

    def test_url_of_another_file_system_is_rejected(self, fs, fs_path):
        for call in (fs.rm, fs.open, fs.find):
            with pytest.raises(ValueError, match="not in the file system"):
                call(f"curvefs://127.0.0.1:1/other{fs_path}")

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

    def test_pandas_and_pyarrow_read_and_write_parquet(self, box, partitioned_fs, fs, fs_path, url):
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
    with pytest.raises(OSError, match="top directory"):
        shared.rm("/", recursive=True)
