# SPDX-License-Identifier: Apache-2.0
"""Creates certificate authorities and certificates for tests, independently of `sennit cert`.

    ca = Authority(tmp_path)
    leaf = ca.issue("s1")
    server = cluster.new_server(args=leaf.server_flags())
    context = ca.ssl_context(ca.issue("app", server=False))
"""
import datetime
import ipaddress
import os
import pathlib
import ssl

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

PEM = serialization.Encoding.PEM


def replace(path, content, mode=0o600):
    """Replaces a file atomically."""
    temporary = pathlib.Path(f"{path}.new")
    temporary.write_bytes(content)
    temporary.chmod(mode)
    os.replace(temporary, path)


def alternative_name(host):
    if "://" in host:
        return x509.UniformResourceIdentifier(host)
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


class Certificate:
    """A key and its certificate. `cert` and `key` are the paths of NAME.crt and NAME.key."""

    def __init__(self, directory, name, issuer, extensions, days, starts_in_days=None,
                 common_name=None, rsa_bits=None, passphrase=None):
        self.directory = pathlib.Path(directory)
        self.directory.mkdir(parents=True, exist_ok=True)
        self.name, self.issuer = name, issuer or self
        self.private_key = (rsa.generate_private_key(65537, rsa_bits) if rsa_bits
                            else ec.generate_private_key(ec.SECP256R1()))
        self.subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name or name)])
        now = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)
        end = now + datetime.timedelta(days=days)
        start = (min(now, end) - datetime.timedelta(days=1) if starts_in_days is None
                 else now + datetime.timedelta(days=starts_in_days))
        self.expiry, self.serial = int(end.timestamp()), x509.random_serial_number()
        builder = x509.CertificateBuilder(self.issuer.subject, self.subject,
                                          self.private_key.public_key(), self.serial,
                                          start.replace(tzinfo=None), end.replace(tzinfo=None))
        identifiers = [
            x509.SubjectKeyIdentifier.from_public_key(self.private_key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(
                self.issuer.private_key.public_key())]
        for extension in extensions + identifiers:
            builder = builder.add_extension(extension, isinstance(extension, x509.BasicConstraints))
        self.pem = builder.sign(self.issuer.private_key, hashes.SHA256()).public_bytes(PEM)
        self.key_pem = self.private_key.private_bytes(
            PEM, serialization.PrivateFormat.PKCS8,
            serialization.BestAvailableEncryption(passphrase.encode()) if passphrase
            else serialization.NoEncryption())
        # The chain has the intermediate certificates, but not the root.
        is_intermediate = self.issuer.issuer is not self.issuer
        self.chain = self.pem + (self.issuer.chain if is_intermediate else b"")
        self.root = self.issuer.root if issuer else self
        self.cert, self.key = (str(self.directory / f"{name}.{end}") for end in ("crt", "key"))
        replace(self.cert, self.chain, 0o644)
        replace(self.key, self.key_pem)

    def server_flags(self):
        """Returns the flags of a server that uses this certificate and trusts its root."""
        return ["--tls-cert-file", self.cert, "--tls-key-file", self.key,
                "--tls-ca-cert-file", self.root.cert]


class Authority(Certificate):
    """A root authority, or an intermediate one if `issuer` is given."""

    def __init__(self, directory, name="ca", days=365, issuer=None, **options):
        super().__init__(directory, name, issuer, [x509.BasicConstraints(True, None)], days,
                         **options)

    def issue(self, name, hosts=("127.0.0.1", "localhost"), days=30, server=True, client=True,
              **options):
        """Issues a certificate, and replaces any earlier one of that name.

        `hosts` are addresses, host names or URIs. With negative `days`, the certificate has
        expired. `server` and `client` select the usages. The options are starts_in_days,
        common_name, rsa_bits and passphrase.
        """
        usages = ([ExtendedKeyUsageOID.SERVER_AUTH] * server
                  + [ExtendedKeyUsageOID.CLIENT_AUTH] * client)
        extensions = [x509.BasicConstraints(False, None), x509.ExtendedKeyUsage(usages)]
        if hosts:
            extensions.append(x509.SubjectAlternativeName([alternative_name(h) for h in hosts]))
        return Certificate(self.directory, name, self, extensions, days, **options)

    def ssl_context(self, leaf=None):
        """Returns a client's context that trusts this authority, and presents `leaf`."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=self.root.pem.decode())
        if leaf is not None:
            context.load_cert_chain(leaf.cert, leaf.key)
        return context
