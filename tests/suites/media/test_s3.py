"""boto3 uses SeaweedFS, which checks its signatures, through a tunnel and a tenant with `cache = true`."""

import hashlib
import io
import json
import random
import tempfile
from typing import Any
from urllib.request import Request, urlopen

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from harness import ANYWHERE, TIMEOUT_S, Process
from shared import CacheCase

# Both tenants share the edge's address as their host, so both must be received there.
STORED_IN_EU = 'residency = { allow = ["set:EU"], receive = "any" }'
CONTENT = random.Random(1).randbytes(20 << 20)
# Private objects, and public ones that are fresh or always stale.
LIFETIMES = [{}, {"CacheControl": "public, max-age=3600"}, {"CacheControl": "public, max-age=0"}]


class S3(CacheCase):
    @classmethod
    def prepare(cls) -> None:
        # The edge caches for the first tenant, and the serving node for the second.
        for tenant, residency in ("anywhere", ANYWHERE), ("restricted", STORED_IN_EU):
            host = f'host = "{cls.edge.address}", path_prefix = "/{tenant}"'
            cls.fleet.add_tenant(tenant, f"cache = true\n{residency}", host, "127.0.0.1:8333")
        identity = {"name": "test", "credentials": [{"accessKey": "key", "secretKey": "secret"}], "actions": ["Admin"]}
        (cls.directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
        data = cls.enterClassContext(tempfile.TemporaryDirectory())
        command = [
            "weed",
            "server",
            "-ip=127.0.0.1",
            f"-dir={data}",
            "-master.volumeSizeLimitMB=64",
            "-volume.max=50",
        ]
        command += ["-master.telemetry=false", "-s3", f"-s3.config={cls.directory}/s3.json"]
        cls.enterClassContext(Process(cls.directory / "weed.log", *command)).until_listening("127.0.0.1", 8333)

    def client(self, secret: str = "secret") -> Any:
        config = Config(signature_version="s3v4", s3={"addressing_style": "path"}, retries={"total_max_attempts": 1})
        keys = {"aws_access_key_id": "key", "aws_secret_access_key": secret}
        return boto3.client("s3", "us-east-1", endpoint_url=f"http://{self.edge.address}", config=config, **keys)

    def test_edge_caches(self) -> None:
        self.use("anywhere")

    def test_serving_node_caches(self) -> None:
        self.use("restricted")

    def use(self, bucket: str) -> None:
        s3 = self.client()
        s3.create_bucket(Bucket=bucket)
        for number, lifetime in enumerate(LIFETIMES):
            with self.subTest(lifetime):
                self.use_small_object(s3, {"Bucket": bucket, "Key": f"small {number}"}, lifetime)
                self.use_large_object(s3, {"Bucket": bucket, "Key": f"large/{number}"}, lifetime)
        self.assertEqual(s3.list_objects_v2(Bucket=bucket)["KeyCount"], len(LIFETIMES))
        self.assertEqual(status_of(self.client("wrong"), Bucket=bucket, Key="large/0"), 403)

    def use_small_object(self, s3: Any, name: dict[str, str], lifetime: dict[str, str]) -> None:
        for content in b"0123456789", b"abcdefghijkl":
            tag = s3.put_object(**name, **lifetime, Body=content)["ETag"]
            for _ in range(2):
                self.assertEqual(status_of(s3, **name, IfNoneMatch=tag), 304)
                self.assertEqual(s3.get_object(**name, Range="bytes=2-4")["Body"].read(), content[2:5])
                self.assertEqual(s3.get_object(**name)["Body"].read(), content)
                self.assertEqual(s3.head_object(**name)["ContentLength"], len(content))
        s3.delete_object(**name)
        self.assertEqual(status_of(s3, **name), 404)

    def use_large_object(self, s3: Any, name: dict[str, str], lifetime: dict[str, str]) -> None:
        s3.upload_fileobj(io.BytesIO(CONTENT), **name, ExtraArgs=lifetime)
        url = s3.generate_presigned_url("get_object", name)
        signed_range = s3.generate_presigned_url("get_object", name | {"Range": "bytes=7-9"})
        for _ in range(2):
            self.assertEqual(s3.get_object(**name, Range="bytes=-5")["Body"].read(), CONTENT[-5:])
            for link in url, signed_range:
                with urlopen(Request(link, headers={"range": "bytes=7-9"}), timeout=TIMEOUT_S) as response:
                    self.assertEqual(response.read(), CONTENT[7:10])
            whole = s3.get_object(**name)
            self.assertEqual(digest(whole["Body"].read()), digest(CONTENT))
            copy = io.BytesIO()
            s3.download_fileobj(**name, Fileobj=copy)
            self.assertEqual(digest(copy.getvalue()), digest(CONTENT))
        self.assertEqual("hit" in whole["ResponseMetadata"]["HTTPHeaders"]["cache-status"], lifetime == LIFETIMES[1])


def status_of(s3: Any, **request: str) -> int:
    try:
        response = s3.get_object(**request)
    except ClientError as error:
        response = error.response
    return response["ResponseMetadata"]["HTTPStatusCode"]


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()
