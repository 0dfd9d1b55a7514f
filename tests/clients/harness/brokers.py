"""The real servers that events are sent to. Each asks for a password, speaks TLS, and keeps what it has across a restart."""

import asyncio
import contextlib
import json
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import warnings

import nats
import paho.mqtt.client as mqtt
import pg8000.native
import pika
import pytest
import redis
from harness.pki import Authority

with warnings.catch_warnings():
    warnings.simplefilter("ignore", DeprecationWarning)
    import kafka

# Where scripts/install/install-test-brokers puts them.
DEBIAN, KAFKA = pathlib.Path(f"{sys.prefix}-brokers"), pathlib.Path(f"{sys.prefix}-kafka")
PASSWORD = "s3cret/@word"
HOST = "127.0.0.1"


class Server:
    """A subclass has `configure`, which gives its command; `prepare`, which succeeds once it serves; and `records`."""

    installed, user, stop_by = DEBIAN, None, signal.SIGTERM

    @classmethod
    @contextlib.contextmanager
    def running(cls, public_port=None):
        """`public_port` is that of a load balancer in front of `tls_port`."""
        if not cls.installed.exists():
            pytest.skip(f"there is no {cls.installed}")
        with contextlib.ExitStack() as stack:
            server = cls(stack, public_port)
            server.start()
            yield server

    def __init__(self, stack, public_port):
        self.stack, self.public_port, self.seen = stack, public_port, []
        # Not pytest's, which no other user can enter.
        self.directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.authority = Authority(self.directory)
        self.ca, self.certificate = self.authority.file, self.authority.issue("server", for_server=True)
        self.identity = self.authority.issue("cairn")
        self.identity.chmod(0o600)
        self.port, self.tls_port = self.reserve_port(), self.reserve_port()
        libraries = ":".join(map(str, [*DEBIAN.glob("usr/lib/*-linux-gnu"), *DEBIAN.glob("lib/*-linux-gnu")]))
        self.environment = os.environ | {"LD_LIBRARY_PATH": libraries, "HOME": str(self.directory)}
        self.command = self.configure()

    def reserve_port(self):
        """A port that the server can listen on, and that the kernel gives to nobody else while it is down."""
        holder = self.stack.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind((HOST, 0))
        return holder.getsockname()[1]

    def write(self, name, text):
        (self.directory / name).write_text("".join(f"{line.strip()}\n" for line in text.strip().splitlines()))
        return self.directory / name

    def spawn(self, *command, **options):
        with (self.directory / "log").open("a") as log:
            options |= {"env": self.environment, "cwd": self.directory, "user": self.user, "stdout": log, "stderr": log}
            child = self.stack.enter_context(subprocess.Popen(list(map(str, command)), stdin=subprocess.DEVNULL, **options))
        self.stack.callback(child.kill)
        return child

    def run(self, *command):
        assert self.spawn(*command).wait(240) == 0, self.log()

    def log(self):
        return (self.directory / "log").read_text()[-4000:]

    def start(self):
        self.child = self.spawn(*self.command)
        deadline = time.monotonic() + 240
        while True:
            try:
                for port in (self.port, self.tls_port):
                    socket.create_connection((HOST, port)).close()
                return self.prepare()
            except Exception:
                assert self.child.poll() is None and time.monotonic() < deadline, self.log()
                time.sleep(0.2)

    def stop(self):
        self.child.send_signal(self.stop_by)
        self.child.wait(240)

    def url(self, rest=None, login="cairn", host=HOST, tls=True):
        scheme, port = (self.scheme, self.public_port or self.tls_port) if tls else (self.kind, self.port)
        return f"{scheme}://{login}@{host}:{port}{rest or self.rest}"


def record_of(payload):
    message = json.loads(payload)
    [record] = message["Records"]
    assert message["EventName"] == record["eventName"]
    assert message["Key"].startswith(f"{record['s3']['bucket']['name']}/")
    return record


class Nats(Server):
    kind, scheme, rest, refused = "nats", "nats+tls", "?subject=events", {"?subject=denied": "Permissions Violation"}

    def configure(self):
        self.port = self.tls_port
        text = f"""
            listen: "{HOST}:{self.port}"
            jetstream {{ store_dir: "{self.directory}" }}
            tls {{ cert_file: "{self.certificate}", key_file: "{self.certificate}", timeout: 60 }}
            allow_non_tls: true
            authorization {{
                timeout: 60
                users: [{{ user: cairn, password: "{PASSWORD}", permissions: {{ publish: {{ deny: denied }} }} }}]
            }}"""
        return [DEBIAN / "usr/sbin/nats-server", "-c", self.write("nats.conf", text)]

    def ask(self, question):
        async def ask():
            async with await nats.connect(f"{HOST}:{self.port}", user="cairn", password=PASSWORD, connect_timeout=60) as client:
                return await question(client.jetstream(timeout=60))

        return asyncio.run(ask())

    def prepare(self):
        # For core NATS too: it is the subscriber that is there from the server's first moment.
        self.ask(lambda streams: streams.add_stream(name="events", subjects=["events"]))

    def records(self):
        async def read(streams):
            count = (await streams.stream_info("events")).state.messages
            return [record_of((await streams.get_msg("events", number + 1)).data) for number in range(count)]

        return self.ask(read)


class JetStream(Nats):
    rest, refused = "?subject=events&jetstream=on", {"?subject=other&jetstream=on": "no stream"}

    def create_small_destination(self):
        """Returns the end of the URL for a destination that cannot hold the event of a long key."""
        self.ask(lambda streams: streams.add_stream(name="small", subjects=["small"], max_msg_size=2000))
        return "?subject=small&jetstream=on"


class Mosquitto(Server):
    kind, scheme, rest, refused = "mqtt", "mqtts", "?topic=s3/events", {}

    def configure(self):
        self.run(DEBIAN / "usr/bin/mosquitto_passwd", "-b", "-c", "passwords", "cairn", PASSWORD)
        text = f"""
            user root
            password_file passwords
            persistence true
            listener {self.port} {HOST}
            listener {self.tls_port} {HOST}
            cafile {self.ca}
            certfile {self.certificate}
            keyfile {self.certificate}
            require_certificate true"""
        return [DEBIAN / "usr/sbin/mosquitto", "-c", self.write("mosquitto.conf", text)]

    def prepare(self):
        self.client, subscribed = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, "reader", clean_session=False), []
        self.client.username_pw_set("cairn", PASSWORD)
        self.client.on_message = lambda _, __, message: self.seen.append(message)
        self.client.on_subscribe = lambda *_: subscribed.append(True)
        self.client.connect(HOST, self.port, keepalive=600)
        self.client.subscribe("s3/events", qos=1)
        while not subscribed:
            assert self.client.loop() == mqtt.MQTT_ERR_SUCCESS

    def records(self):
        for _ in range(20):
            self.client.loop(0)
        assert all(message.qos == 1 for message in self.seen)
        return [record_of(message.payload) for message in self.seen]


class Redis(Server):
    kind, scheme, rest, refused = "redis", "rediss", "/2?key=events&format=access", {"/2?key=text": "wrong kind"}
    namespace = "/2?key=objects"

    def configure(self):
        text = f"""
            bind {HOST}
            port {self.port}
            tls-port {self.tls_port}
            tls-ca-cert-file {self.ca}
            tls-cert-file {self.certificate}
            tls-key-file {self.certificate}
            user default off
            user cairn on >{PASSWORD} ~* +@all"""
        # One program, which goes by the name that it is called by.
        (self.directory / "redis-server").symlink_to(DEBIAN / "usr/bin/redis-check-rdb")
        return [self.directory / "redis-server", self.write("redis.conf", text)]

    def prepare(self):
        self.client = redis.Redis(HOST, self.port, 2, PASSWORD, username="cairn", decode_responses=True, socket_timeout=60)
        self.client.set("text", "no hash")

    def records(self):
        return [json.loads(entry)[0]["Event"][0] for entry in self.client.lrange("events", 0, -1)]

    def objects(self):
        return {key: json.loads(value) for key, value in self.client.hgetall("objects").items()}


class PostgreSql(Server):
    kind, scheme, rest = "postgresql", "postgresql+tls", "/postgres?table=events&format=access"
    refused, namespace = {"/postgres?table=late": "foreign key"}, "/postgres?table=public.Objects"
    # It refuses to run as root.
    user, stop_by = "nobody" if os.getuid() == 0 else None, signal.SIGINT

    def configure(self):
        self.port = self.tls_port
        for part in ("usr/lib/postgresql", "usr/share/postgresql"):
            shutil.copytree(DEBIAN / part, self.directory / part, ignore=shutil.ignore_patterns("bitcode", "man"), symlinks=True)
        [programs] = self.directory.glob("usr/lib/postgresql/*/bin")
        self.certificate.chmod(0o600)
        password = self.write("password", PASSWORD)
        for path in (self.directory, self.certificate, password) if self.user else ():
            shutil.chown(path, self.user)
        flags = "--auth=scram-sha-256 --username=cairn --no-sync --no-locale --encoding=UTF8".split()
        self.run(programs / "initdb", *flags, f"--pwfile={password}", "data")
        tls = ["-l", f"--ssl_cert_file={self.certificate}", f"--ssl_key_file={self.certificate}"]
        return [programs / "postgres", "-D", "data", "-F", "-h", HOST, "-p", self.port, "-k", "", "--jit=off", *tls]

    def start(self):
        super().start()
        # A kill would leave its shared memory behind.
        self.stack.callback(self.stop)

    def prepare(self):
        self.client = pg8000.native.Connection("cairn", HOST, "postgres", self.port, PASSWORD)
        # It takes every row, and fails every commit.
        self.client.run("CREATE TABLE IF NOT EXISTS empty (key text PRIMARY KEY)")
        self.client.run("CREATE TABLE IF NOT EXISTS late (key text PRIMARY KEY REFERENCES empty INITIALLY DEFERRED, value jsonb)")

    def create_small_destination(self):
        self.client.run("CREATE TABLE small (key varchar(100) PRIMARY KEY, value jsonb)")
        return "/postgres?table=small"

    def rows(self, table):
        exists = self.client.run("SELECT to_regclass(:table)", table=table) != [[None]]
        return self.client.run(f"SELECT * FROM {table} ORDER BY xmin::text::bigint") if exists else []

    def records(self):
        return [data["Records"][0] for _, data in self.rows("events")]

    def objects(self):
        return dict(self.rows("objects"))


class RabbitMq(Server):
    kind, scheme, rest = "amqp", "amqps", "/store?exchange=amq.direct&routing_key=s3"
    refused = {"/store?routing_key=none": "NO_ROUTE", "/store?exchange=none": "NOT_FOUND", "/store?routing_key=full": "rejected the message"}

    def configure(self):
        text = f"""
            listeners.tcp.1 = {HOST}:{self.port}
            listeners.ssl.1 = {HOST}:{self.tls_port}
            ssl_options.cacertfile = {self.ca}
            ssl_options.certfile = {self.certificate}
            ssl_options.keyfile = {self.certificate}
            default_vhost = store
            default_user = cairn
            default_pass = {PASSWORD}"""
        erlang = DEBIAN / "usr/lib/erlang"
        [plugins] = DEBIAN.glob("usr/lib/rabbitmq/lib/*/plugins")
        variables = {
            "PATH": f"{erlang}/bin:{os.environ['PATH']}",
            "ERL_ROOTDIR": erlang,
            "ERL_LIBS": plugins,
            "ERL_EPMD_PORT": self.reserve_port(),
            "ERL_EPMD_ADDRESS": HOST,
            "RABBITMQ_DIST_PORT": self.reserve_port(),
            "RABBITMQ_NODENAME": "rabbit@localhost",
            "RABBITMQ_CONFIG_FILE": self.write("rabbitmq.conf", text),
            "RABBITMQ_ENABLED_PLUGINS_FILE": self.write("plugins", "[]."),
            "RABBITMQ_PLUGINS_DIR": plugins,
            "RABBITMQ_MNESIA_BASE": self.directory,
            "RABBITMQ_LOG_BASE": self.directory,
            "RABBITMQ_LOGS": "-",
        }
        self.environment |= {name: str(value) for name, value in variables.items()}
        # Erlang would start one by itself, and leave it running.
        self.spawn(*erlang.glob("erts-*/bin/epmd"))
        flags = "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -noinput -boot start_sasl -s rabbit boot"
        return [erlang / "bin/erl", *flags.split()]

    def prepare(self):
        login = pika.PlainCredentials("cairn", PASSWORD)
        self.channel = pika.BlockingConnection(pika.ConnectionParameters(HOST, self.port, "store", login, heartbeat=0)).channel()
        self.channel.queue_declare("full", durable=True, arguments={"x-max-length": 0, "x-overflow": "reject-publish"})
        self.channel.queue_declare("events", durable=True)
        self.channel.queue_bind("events", "amq.direct", "s3")

    def records(self):
        for _, properties, body in iter(lambda: self.channel.basic_get("events", auto_ack=True), (None, None, None)):
            self.seen.append(record_of(body))
            assert (properties.delivery_mode, properties.headers["minio-event"]) == (2, self.seen[-1]["eventName"])
        return self.seen


def kafka_partition(key):
    """The partition of a record key among three, by its signed FNV-1a hash."""
    fnv = 0x811C9DC5
    for byte in key.encode():
        fnv = (fnv ^ byte) * 0x01000193 % 2**32
    return min(fnv, 2**32 - fnv) % 3


class Kafka(Server):
    kind, scheme, rest, refused = "kafka", "kafka+tls", "?topic=events&sasl=scram-sha-512", {"?topic=none": "no such topic"}
    installed = KAFKA / "kafka.pom"
    topic = {"num_partitions": 3, "replication_factor": 1}

    def configure(self):
        self.controller, self.reader = self.reserve_port(), self.reserve_port()
        return self.configure_node(1, self.reader, self.port, self.tls_port, self.public_port or self.tls_port)

    def configure_node(self, node, reader, port, tls_port, public_port):
        """Formats a node, and returns its command. The first node is also the controller."""
        security, plain = "org.apache.kafka.common.security", f"PLAINTEXT://{HOST}:{reader},CLEAR://{HOST}:{port}"
        text = f"""
            process.roles=broker{",controller" if node == 1 else ""}
            node.id={node}
            controller.quorum.voters=1@{HOST}:{self.controller}
            controller.listener.names=CONTROLLER
            listeners={plain},TLS://{HOST}:{tls_port}{f",CONTROLLER://{HOST}:{self.controller}" if node == 1 else ""}
            advertised.listeners={plain},TLS://{HOST}:{public_port}
            listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLEAR:SASL_PLAINTEXT,TLS:SASL_SSL,CONTROLLER:PLAINTEXT
            sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
            ssl.keystore.type=PEM
            ssl.keystore.location={self.certificate}
            log.dirs={self.directory}/data{node}
            log.cleaner.enable=false
            initial.broker.registration.timeout.ms=240000"""
        for listener in ("listener.name.clear", "listener.name.tls"):
            text += f"""
                {listener}.plain.sasl.jaas.config={security}.plain.PlainLoginModule required user_cairn="{PASSWORD}";
                {listener}.scram-sha-512.sasl.jaas.config={security}.scram.ScramLoginModule required;"""
        java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{KAFKA}/*"]
        settings, user = self.write(f"kafka{node}.properties", text), f"SCRAM-SHA-512=[name=cairn,password={PASSWORD}]"
        self.run(*java, "kafka.tools.StorageTool", "format", "-t", "Y2Fpcm5jYWlybmNhaXJuYw", "-c", settings, "--add-scram", user)
        return [*java, "kafka.Kafka", settings]

    def create_topic(self, name, settings):
        with contextlib.closing(kafka.KafkaAdminClient(bootstrap_servers=f"{HOST}:{self.reader}")) as admin:
            if name not in admin.list_topics():
                admin.create_topics({name: settings})

    def create_small_destination(self):
        self.create_topic("small", self.topic | {"configs": {"max.message.bytes": "2000"}})
        return "?topic=small&sasl=scram-sha-512"

    def prepare(self):
        self.create_topic("events", self.topic)
        self.consumer = kafka.KafkaConsumer(bootstrap_servers=f"{HOST}:{self.reader}", auto_offset_reset="earliest")
        self.consumer.assign([kafka.TopicPartition("events", number) for number in range(3)])
        self.stack.callback(self.consumer.close)

    def stop(self):
        self.consumer.close()
        super().stop()

    def records(self):
        for message in sum(self.consumer.poll(200).values(), []):
            key = json.loads(message.value)["Key"]
            assert (message.key.decode(), message.partition) == (key, kafka_partition(key))
            self.seen.append(record_of(message.value))
        return self.seen


class TwoKafkaBrokers(Kafka):
    """The second broker has the only copy of one partition."""

    partition_of_second = 2
    topic = {"assignments": {0: [1], 1: [1], partition_of_second: [2]}}

    def start(self):
        reader, port, tls_port = (self.reserve_port() for _ in range(3))
        self.second_command = self.configure_node(2, reader, port, tls_port, tls_port)
        self.start_second()
        super().start()

    def start_second(self):
        self.second = self.spawn(*self.second_command)
