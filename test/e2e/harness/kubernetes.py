"""Runs the rendered Helm charts without Kubernetes, and calls the CSI driver as its sidecars and the kubelet would.

Each container gets its own mount and PID namespaces, and the command, environment, user, capabilities and volumes of
its manifest. The programs come from the build directory instead of an image. The pod of a StatefulSet has its
own network namespace on a bridge, and a line in /etc/hosts. The other pods use the network of the test.

The modules yaml, grpc and csi_pb2 are imported on first use, because the other test groups do not install them.
"""
import functools
import itertools
import json
import os
import re
import shlex
import sys
import urllib.request
from pathlib import Path

from harness import system
from harness.util import DEADLINE, MIB, retry, wait_until

ROOT = Path(__file__).resolve().parents[3]
CHARTS = ROOT / "deploy/helm"
TOOLS = ROOT / "build/kubernetes"  # filled by scripts/setup_kubernetes.sh and scripts/build_csi.sh
NAMESPACE = "storage"
NODE_ADDRESS = "10.9.0.254"


def helm(box, *args, values, **options):
    path = box.write("values.json", json.dumps({"image": {"repository": "example.org/curvefs"}, **values}))
    return box.run(TOOLS / "conda/bin/helm", *args, "--values", path, "--namespace", NAMESPACE, **options)


def parse_manifests(text):
    """Returns the objects by kind and name."""
    import yaml
    return {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(text) if item}


def render(box, chart, values):
    """Renders a chart for a release of the same name."""
    return parse_manifests(helm(box, "template", chart, CHARTS / chart, values=values).stdout)


class Kubernetes:
    """The state that pods share: Secrets, DNS names and persistent volumes."""

    def __init__(self, box):
        self.box, self.secrets, self.addresses = box, {}, {}
        self.nodes_dir = box.mkdir("nodes")
        box.run("mount", "--bind", "--make-shared", self.nodes_dir, self.nodes_dir)
        self._numbers = itertools.count(1)
        self.hosts_file = box.write("hosts", "127.0.0.1 localhost\n")
        box.shell(f"ip link add switch up type bridge; ip address add {NODE_ADDRESS}/24 dev switch")

    def assign_address(self, name):
        """Gives the DNS name a new address in a new network namespace, and returns the path of that."""
        number = next(self._numbers)
        self.addresses[name], network = f"10.9.0.{number}", self.box.write(f"network{number}", "")
        self.box.shell(f"""unshare --net={network} true; ip link add pod{number} up master switch type veth peer eth0 netns {network}
            nsenter --net={network} sh -ec 'ip link set lo up; ip link set eth0 up; ip address add 10.9.0.{number}/24 dev eth0'""")
        # The containers see this file through a bind mount, so it is overwritten in place and never becomes shorter.
        with open(self.hosts_file, "r+") as file:
            file.write("127.0.0.1 localhost\n" + "".join(f"{ip} {host}\n" for host, ip in self.addresses.items()))
        return network

    def pods(self, stateful_set):
        name = stateful_set["metadata"]["name"]
        return [Pod(self, stateful_set, f"{name}-{i}") for i in range(stateful_set["spec"]["replicas"])]


class Pod:
    """A pod of a workload. It runs the init containers and the first container, but no sidecars."""

    def __init__(self, kubernetes, workload, name, node="node"):
        self.kubernetes, self.box, self.name = kubernetes, kubernetes.box, name
        self.spec = workload["spec"]["template"]["spec"]
        self.container, self.process, self._enter = self.spec["containers"][0], None, []
        self.fields = {"metadata.name": name, "spec.nodeName": node, "status.hostIP": "127.0.0.1"}
        claims = [{"name": claim["metadata"]["name"]} for claim in workload["spec"].get("volumeClaimTemplates", [])]
        self._volumes = self.spec["volumes"] + claims
        if "serviceName" in workload["spec"]:
            self.dns_name = f"{name}.{workload['spec']['serviceName']}.{NAMESPACE}.svc.cluster.local"
            self.change_address()

    def change_address(self):
        self._enter = ["nsenter", f"--net={self.kubernetes.assign_address(self.dns_name)}"]
        self.fields["status.podIP"] = self.kubernetes.addresses[self.dns_name]

    def volume(self, name):
        """Returns the directory of a volume, after creating it as the kubelet would."""
        volume = next(volume for volume in self._volumes if volume["name"] == name)
        if "hostPath" in volume:
            return Path(volume["hostPath"]["path"])
        path = self.box / f"pods/{self.name}/{name}"
        if not path.exists():
            path.mkdir(parents=True)
            path.chmod(0o1777 if "secret" in volume else 0o777)
        if secret := volume.get("secret"):
            (path / "..data").mkdir(exist_ok=True)
            for key, value in self.kubernetes.secrets.get(secret["secretName"], {}).items():
                (path / "..data" / key).write_bytes(value)
                (path / "..data" / key).chmod(secret["defaultMode"])
                if not (path / key).is_symlink():
                    (path / key).symlink_to(f"..data/{key}")
        return path

    def _prepare(self, container, command=None):
        """Returns the command line and the environment that run a container."""
        env = {name: None for name in os.environ if name.startswith("AWS_")}
        env |= {"PATH": "/run/bin:/usr/sbin:/usr/bin", "HOME": "/", "AWS_EC2_METADATA_DISABLED": "true", "no_proxy": "*"}
        for source in container.get("envFrom", []):
            env |= {key: value.decode() for key, value in self.kubernetes.secrets[source["secretRef"]["name"]].items()}
        for item in container.get("env", []):
            env[item["name"]] = item.get("value") or self.fields[item["valueFrom"]["fieldRef"]["fieldPath"]]
        command = command or [re.sub(r"\$\((\w+)\)", lambda match: env[match[1]], word)
                              for word in container["command"] + container.get("args", [])]

        steps = [["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", path] for path in ("/run", "/var/lib")]
        steps += [["mount", "--bind", self.kubernetes.hosts_file, "/etc/hosts"], ["mkdir", "/run/bin"]]
        for program in *map(self.box.program, ("curvefs", "curvefs-mds", "curvefs-metaserver")), TOOLS / "curvefs-csi":
            steps += [["touch", f"/run/bin/{program.name}"], ["mount", "--bind", program, f"/run/bin/{program.name}"]]
        shared = [mount for mount in container["volumeMounts"] if mount.get("mountPropagation") == "Bidirectional"]
        if not shared:
            steps += [["mount", "--make-rprivate", "/"], ["umount", "--lazy", self.kubernetes.nodes_dir]]
        for mount in container["volumeMounts"]:
            source, target = self.volume(mount["name"]), mount["mountPath"]
            if mount in shared:  # The container inherits this shared mount.
                assert source == Path(target) and source.is_relative_to(self.kubernetes.nodes_dir)
            else:
                steps.append(["mount", "--mkdir", "-o", "bind,ro" if mount.get("readOnly") else "bind", source, target])

        security = container["securityContext"]
        if not security.get("privileged"):
            assert security["capabilities"]["drop"] == ["ALL"]
            added = "".join(f",+{name.lower()}" for name in security["capabilities"].get("add", []))
            command = ["setpriv", f"--reuid={security['runAsUser']}", f"--regid={security.get('runAsGroup', 0)}",
                       "--clear-groups", "--no-new-privs", f"--bounding-set=-all{added}", *command]
        script = "; ".join(shlex.join(map(str, step)) for step in steps) + '; cd /; exec "$@"'
        return [*self._enter, "unshare", "--mount", "--propagation", "unchanged", "--pid", "--fork", "--mount-proc",
                "sh", "-ec", script, "sh", *command], env

    def run(self, *command, container=None, **options):
        """Runs a command in a new instance of the container, like `kubectl exec`."""
        command, env = self._prepare(container or self.container, list(command))
        return self.box.run(*command, env=env, **options)

    def start(self):
        for container in self.spec.get("initContainers", []):
            self.run(container=container)
        command, env = self._prepare(self.container)
        self.process = self.box.spawn(*command, env=env, log=self.name)
        return self

    def pid(self):
        """Returns the ID that the container's first process has outside of the container."""
        return wait_until(lambda: [pid for pid in system.all_pids() if system.parent_of(pid) == self.process.pid],
                          f"{self.name} runs")[0]

    def stop(self, signal_number):
        """Signals the first process, whose exit kills the others, and returns its exit code."""
        system.send_signal(self.pid(), signal_number)
        return self.process.wait(DEADLINE)

    def wait_until_ready(self):
        probe = self.container["readinessProbe"]["httpGet"]
        port = next(port["containerPort"] for port in self.container["ports"] if port["name"] == probe["port"])
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        retry(lambda: opener.open(f"http://{self.fields['status.podIP']}:{port}{probe['path']}", timeout=5).close(),
              f"{self.name} is ready")


@functools.cache
def _csi_messages():
    sys.path.append(str(TOOLS))
    import csi_pb2
    return csi_pb2


class CsiError(Exception):
    """Its text starts with the name of the gRPC status code."""


def call(socket, service, method, **fields):
    """Calls the driver, after waiting for it to listen. The request and the reply are dictionaries."""
    os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"  # The child processes of a test do not use gRPC.
    import grpc
    from google.protobuf import json_format
    request, response = (getattr(_csi_messages(), method + suffix) for suffix in ("Request", "Response"))
    options = [("grpc.initial_reconnect_backoff_ms", 100), ("grpc.max_reconnect_backoff_ms", 100),
               ("grpc.enable_http_proxy", 0), ("grpc.default_authority", "localhost")]
    with grpc.insecure_channel(f"unix:{socket}", options) as channel:
        stub = channel.unary_unary(f"/csi.v1.{service}/{method}", request.SerializeToString, response.FromString)
        try:
            reply = stub(json_format.ParseDict(fields, request()), timeout=DEADLINE, wait_for_ready=True)
        except grpc.RpcError as error:
            raise CsiError(f"{error.code().name}: {error.details()}") from None
    return json_format.MessageToDict(reply, preserving_proto_field_name=True)


def capability(mode="MULTI_NODE_MULTI_WRITER", flags=()):
    return {"mount": {"mount_flags": list(flags)}, "access_mode": {"mode": mode}}


class Controller:
    """The controller pod of the chart curvefs-csi, and its storage class "curvefs"."""

    def __init__(self, kubernetes, manifests):
        self.pod = Pod(kubernetes, manifests["Deployment", "curvefs-csi-controller"], "controller").start()
        self.socket = self.pod.volume("socket") / "csi.sock"
        self.parameters = manifests["StorageClass", "curvefs"]["parameters"]
        self._numbers = itertools.count(1)

    def call(self, method, **fields):
        return call(self.socket, "Controller", method, **fields)

    def create(self, size=64 * MIB, source=None, name=None, **parameters):
        """Returns the ID of a new volume. `source` is the ID of a volume or a snapshot."""
        kind = "snapshot" if "/snapshots/" in (source or "") else "volume"
        return self.call("CreateVolume", name=name or f"pvc-{next(self._numbers)}", volume_capabilities=[capability()],
                         capacity_range={"required_bytes": size}, parameters=self.parameters | parameters,
                         volume_content_source=source and {kind: {f"{kind}_id": source}})["volume"]["volume_id"]


class Node:
    """The node plugin and the mounter of one node."""

    def __init__(self, kubernetes, controller, name, values):
        self.controller, self.dir = controller, kubernetes.nodes_dir / name
        self.dir.mkdir()
        manifests = render(kubernetes.box, "curvefs-csi", values | {"kubeletDir": str(self.dir)})
        self.plugin, self.mounter = (Pod(kubernetes, manifests["DaemonSet", f"curvefs-csi-{role}"], f"{name}-{role}", name)
                                     for role in ("node", "mounter"))
        # The kubelet learns the path of the socket from the registrar.
        self.socket = Path(dict(arg.split("=") for arg in self.plugin.spec["containers"][1]["args"])
                           ["--kubelet-registration-path"])
        self.plugin.start()
        self.start_mounter()
        self.id = self.call("NodeGetInfo")["node_id"]

    def call(self, method, **fields):
        return call(self.socket, "Node", method, **fields)

    def start_mounter(self):
        socket = self.socket.with_name("mounter.sock")
        socket.unlink(missing_ok=True)
        self.mounter.start()
        wait_until(socket.exists, "the mounter listens")


class Attachment:
    """A volume that is attached to a node. `options` are further fields of the node's requests."""

    _numbers = itertools.count(1)

    def __init__(self, node, volume_id, **options):
        self.node, self.targets, self.dir = node, set(), node.dir / f"volume{next(self._numbers)}"
        self.staging = self.dir / "globalmount"
        self.staging.mkdir(parents=True)
        self.fields = {"volume_id": volume_id, "volume_capability": capability(), **options}
        self.fields |= node.controller.call("ControllerPublishVolume", node_id=node.id, **self.fields)
        self.fields["staging_target_path"] = str(self.staging)

    def stage(self):
        self.node.call("NodeStageVolume", **self.fields)
        return self

    def publish(self, pod="pod", readonly=False):
        """Returns the path at which the pod sees the volume."""
        self.node.call("NodePublishVolume", target_path=str(self.dir / pod), readonly=readonly, **self.fields)
        self.targets.add(self.dir / pod)
        return self.dir / pod

    def usage(self, path):
        """Returns the statistics of the volume by unit."""
        reply = self.node.call("NodeGetVolumeStats", volume_id=self.fields["volume_id"], volume_path=str(path))
        return {row["unit"]: {key: int(row.get(key, 0)) for key in ("total", "used", "available")} for row in reply["usage"]}

    def close(self):
        volume_id = self.fields["volume_id"]
        for target in self.targets:
            self.node.call("NodeUnpublishVolume", volume_id=volume_id, target_path=str(target))
        self.node.call("NodeUnstageVolume", volume_id=volume_id, staging_target_path=str(self.staging))
        self.node.controller.call("ControllerUnpublishVolume", volume_id=volume_id, node_id=self.node.id)
        assert not system.mounts_at(self.staging) and list(self.dir.rglob("*")) == [self.staging]
