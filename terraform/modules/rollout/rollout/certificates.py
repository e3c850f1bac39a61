"""Issues certificates on this machine and copies them to nodes, so that their keys never enter the Terraform state."""

import os
import tempfile
from pathlib import Path

from commands import RolloutError, run


class Certificates:
    """The operator's authority. `scratch` is a private directory that is deleted after the rollout."""

    def __init__(self, inventory, scratch):
        self.settings, self.mesh, self.scratch = inventory["certificates"], inventory["mesh"], scratch
        self.ingress = inventory["ingress_certificates"]
        self.authority_key = os.environ.pop("AUTHORITY_KEY", "")
        self.bundle = "\n".join([self.settings["issuer"], *self.settings["also_trusted"]])

    def check_rotation(self, node):
        """Refuses to withdraw the authority of a certificate that is in use."""
        current = node.host.read(CERTIFICATE)
        if current and not self.is_issued_by(current, self.bundle):
            raise RolloutError(f"{node.name} has a certificate of another authority; add that to certificates.also_trusted")

    def update_trust(self, node):
        """Returns whether the trusted authorities of the node have changed."""
        is_changed = node.host.read(AUTHORITIES) != self.bundle
        if is_changed:
            node.host.write(AUTHORITIES, self.bundle.encode())
        return is_changed

    def update(self, node):
        """Replaces a node's certificate if it is missing, expires soon or has another issuer. Copies those for clients."""
        current = node.host.read(CERTIFICATE)
        is_fresh = openssl_accepts(current, "x509", "-noout", "-checkend", str(REMAINING_SECONDS_MIN))
        if not (is_fresh and self.is_issued_by(current, self.settings["issuer"])):
            print(f"{node.name}: issuing a certificate")
            # An interrupted Terraform kills this process without cleanup, so keys are deleted at once.
            with tempfile.TemporaryDirectory(dir=self.scratch) as out:
                certificate, key = (file.read_bytes() for file in self.issue(node, Path(out)))
            node.host.write(KEY, key)
            node.host.write(CERTIFICATE, certificate)
        if self.ingress:
            files = sorted(file for file in Path(self.ingress).iterdir() if file.suffix in (".pem", ".key"))
            for file in files:
                node.host.write(f"{INGRESS}/{file.name}", file.read_bytes())
            node.host.prune(INGRESS, keep=[file.name for file in files])

    def issue(self, node, out):
        certificate, key = out / f"{node.name}.pem", out / f"{node.name}.key"
        uri = f"spiffe://{self.mesh}/region/{node.region}/node/{node.name}"
        if command := self.settings["issue_command"]:
            variables = dict(NODE=node.name, REGION=node.region, URI=uri, CERTIFICATE=certificate, KEY=key)
            run("sh", "-ec", command, env={**os.environ, **variables})
        else:
            authority = self.settings["authority"]
            if not authority:
                authority = out / "authority"
                authority.mkdir()
                (authority / "ca.pem").write_text(self.settings["issuer"])
                (authority / "ca.key").write_text(self.authority_key)
            run("graticule", "ca", "issue", "--ca", authority, "--region", node.region, "--node", node.name, "--out", out)
        if not self.is_issued_by(certificate.read_text(), self.settings["issuer"]):
            raise RolloutError(f"the new certificate of {node.name} is not issued by ca.pem of certificates.authority")
        # A running node keeps its old certificate in these cases, so the error would appear only at its next start.
        names = run("openssl", "x509", "-in", certificate, "-noout", "-ext", "subjectAltName")
        if f"URI:{uri}" not in names.replace(",", " ").split():
            raise RolloutError(f"the new certificate of {node.name} does not name {uri}; check the mesh of the authority")
        public_key = run("openssl", "pkey", "-in", key, "-passin", "pass:", "-pubout")
        if public_key != run("openssl", "x509", "-in", certificate, "-noout", "-pubkey"):
            raise RolloutError(f"the new certificate of {node.name} does not match its key; check certificates.issue_command")
        return certificate, key

    def is_issued_by(self, chain, authorities):
        trusted, untrusted = self.scratch / "trusted.pem", self.scratch / "chain.pem"
        trusted.write_text(authorities)
        untrusted.write_text(chain)
        return openssl_accepts(chain, "verify", "-no_check_time", "-trusted", trusted, "-untrusted", untrusted)


def openssl_accepts(certificate, *arguments):
    try:
        run("openssl", *arguments, stdin=certificate.encode())
    except RolloutError:
        return False
    return True


AUTHORITIES = "/etc/graticule/certificates/ca.pem"
CERTIFICATE = "/etc/graticule/certificates/node.pem"
KEY = "/etc/graticule/certificates/node.key"
INGRESS = "/etc/graticule/ingress"
REMAINING_SECONDS_MIN = 30 * 86400
