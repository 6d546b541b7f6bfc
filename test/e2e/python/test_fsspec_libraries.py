"""Libraries that accept fsspec URLs. `scripts/setup_python.sh full` installs them.

Each test imports its library itself, because `make test` collects this file without them.
"""
import fsspec
import pytest

pytestmark = pytest.mark.full


@pytest.fixture
def frame():
    import pandas
    return pandas.DataFrame({"label": [7, 8] * 5, "number": range(10)})


@pytest.fixture(params=["standalone", "cluster"])
def url(request, box, monkeypatch):
    """The URL of an empty directory."""
    if request.param == "standalone":
        monkeypatch.setitem(fsspec.config.conf, "curvefs", {"source": str(box / "fs")})
        top = "curvefs://"
    else:
        top = request.getfixturevalue("cluster_fs").url.replace("mds://", "curvefs://")
    fs, path = fsspec.url_to_fs(f"{top}/data")
    with fs.client:
        fs.mkdir(path)
        yield f"{top}/data"


@pytest.mark.parametrize("shards", [None, (10,)])
def test_zarr_replaces_a_group(url, shards):
    import zarr
    for name in ("old", "new"):
        array = zarr.open_group(url, mode="w").create_array(name, shape=(20,), chunks=(2,), shards=shards, dtype="i8")
        array[:] = range(20)
    array[:2] = 0  # Zarr deletes a chunk that has only the fill value.
    group = zarr.open_group(url, mode="r")
    assert list(group) == ["new"]
    assert group["new"][:4].tolist() == [0, 0, 2, 3]


@pytest.mark.filterwarnings("ignore:Consolidated metadata")
def test_xarray_appends_to_a_zarr_store(url, frame):
    import xarray
    frame[:4].to_xarray().to_zarr(url)
    frame[4:].to_xarray().to_zarr(url, append_dim="index")
    assert xarray.open_zarr(url).equals(frame.to_xarray())


def test_dask_overwrites_parquet_and_reads_csv_patterns(url, frame):
    import dask.dataframe
    for partitions in (3, 2):
        dask.dataframe.from_pandas(frame, partitions).to_parquet(f"{url}/table", overwrite=True)
    dask.dataframe.read_parquet(f"{url}/table").to_csv(f"{url}/*.csv", index=False)
    assert dask.dataframe.read_csv(f"{url}/*.csv").compute().reset_index(drop=True).equals(frame)


def test_datasets_loads_streams_and_saves(url, frame, module_box, monkeypatch):
    monkeypatch.setenv("HF_HOME", str(module_box / "huggingface"))
    monkeypatch.setenv("HF_UPDATE_DOWNLOAD_COUNTS", "0")
    import datasets
    frame.to_parquet(f"{url}/part.parquet")
    for streaming in (True, False):
        rows = datasets.load_dataset("parquet", data_files=f"{url}/*.parquet", split="train", streaming=streaming)
        assert list(rows) == frame.to_dict("records")
    rows.save_to_disk(f"{url}/saved")
    assert list(datasets.load_from_disk(f"{url}/saved")) == frame.to_dict("records")


def test_duckdb_overwrites_a_partitioned_table(url, frame):
    import duckdb
    with duckdb.connect() as database:
        database.register_filesystem(fsspec.filesystem("curvefs"))
        for rows in (frame, frame[:1]):
            database.register("input", rows)
            database.sql(f"COPY input TO '{url}/table' (FORMAT parquet, PARTITION_BY (label), OVERWRITE)")
            assert len(database.sql(f"FROM '{url}/table/**/*.parquet'").fetchall()) == len(rows)


def test_upath_navigates_and_survives_conversion_to_text(url):
    from upath import UPath
    top = UPath(url)
    file = top / "a" / "b" / "old.txt"
    file.parent.mkdir(parents=True)
    file.write_text("text")
    file = file.rename(file.with_name("new.txt"))
    assert str(file) == f"{url}/a/b/new.txt"
    assert list(top.rglob("*.txt")) == list(file.parent.iterdir()) == [file]
    assert UPath(str(file)).read_text() == "text"
    assert str(file.relative_to(top)) == "a/b/new.txt"
    assert top in top.parent.iterdir()
    assert (top / "a" / "..").resolve() == top
