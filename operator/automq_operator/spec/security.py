"""The security section of the AutoMQCluster spec: TLS certificates, OAuth and authorization."""

from typing import Annotated

from pydantic import Field

from automq_operator.spec.base import ObjectName, Part, with_rules


class IssuerRef(Part):
    """A reference to a cert-manager issuer."""

    name: ObjectName
    """Name of the issuer."""
    kind: Annotated[str, Field(pattern=r"^[A-Za-z][A-Za-z0-9]*$", max_length=63)] = "Issuer"
    """Kind of the issuer: Issuer, ClusterIssuer, or the kind of an external issuer, such as AWSPCAClusterIssuer."""
    group: ObjectName | None = None
    """The API group of an external issuer, such as awspca.cert-manager.io. Unset: cert-manager.io."""

    model_config = with_rules(
        (
            "self.kind in ['Issuer', 'ClusterIssuer'] || (has(self.group) && self.group != 'cert-manager.io')",
            "kind must be Issuer or ClusterIssuer, unless group names the API group of an external issuer",
        )
    )


class GeneratedAuthority(Part):
    """A CA that the operator generates for the cluster. It signs the brokers' certificate, and clients get it from the
    ConfigMap <name>-ca.

    The CA is renewed long before it expires. The new CA is first added to the trust bundle, and signs only later.
    """

    authority_days: Annotated[int, Field(ge=4, le=36500)] = 1825
    """Validity of a CA in days. A change applies to the next CA.

    The next CA is created after two thirds of this time and starts to sign after three quarters. Clients must reload
    ca.crt in between.
    """
    certificate_days: Annotated[int, Field(ge=1, le=825)] = 90
    """Validity of the brokers' certificate in days. It is renewed after two thirds of this time."""

    model_config = with_rules(
        (
            "self.certificateDays * 4 <= self.authorityDays",
            "authorityDays is too short: at least four times certificateDays",
        ),
    )


class TlsCertificate(Part):
    """The source of the TLS listeners' certificate. Brokers load a renewed certificate without a restart."""

    generated: GeneratedAuthority | None = None
    """The operator creates and renews the certificate and its CA. `generated: {}` is enough."""
    issuer_ref: IssuerRef | None = None
    """cert-manager creates and renews the certificate with this issuer."""
    certificate_secret: ObjectName | None = None
    """Name of your own Secret with tls-combined.pem (the private key, then the chain) and, for clientAuthentication,
    ca.crt.
    """

    model_config = with_rules(
        (
            "(has(self.generated) ? 1 : 0) + (has(self.issuerRef) ? 1 : 0) + (has(self.certificateSecret) ? 1 : 0) == 1",
            "give one of generated, issuerRef and certificateSecret",
        ),
    )


class Authorization(Part):
    """Authorization with Kafka ACLs. Anything that no ACL allows is denied."""

    super_users: Annotated[
        list[Annotated[str, Field(pattern="^[^;]+$", max_length=256)]],
        Field(max_length=50, json_schema_extra={"x-kubernetes-list-type": "set"}),
    ] = []
    """Users who may do everything.

    Give the user name or, for a client certificate, the full subject, such as CN=ops,O=Example.
    """


class OAuth(Part):
    """An OpenID Connect provider, such as Keycloak, whose tokens clients authenticate with."""

    issuer: Annotated[str, Field(min_length=1, max_length=1024)]
    """The value that the iss claim of every token must have."""
    jwks_url: Annotated[str, Field(pattern=r"^https://[^\s#]+$", max_length=1024)]
    """URL of the issuer's signing keys (JWKS). It must use https."""
    audiences: (
        Annotated[list[Annotated[str, Field(pattern=r"^[^,\s]+$", max_length=256)]], Field(min_length=1, max_length=20)]
        | None
    ) = None
    """Accepted audiences.

    The aud claim of every token must contain one. Required unless allowUnverifiedAudience is true.
    """
    allow_unverified_audience: bool | None = None
    """Set this instead of audiences to skip the aud check, for issuers whose tokens have no aud, such as Amazon Cognito.

    The issuer's tokens for other services are then accepted too.
    """
    username_claim: Annotated[str, Field(min_length=1, max_length=256)] = "sub"
    """The claim that holds the user name. Choose one that users cannot set themselves."""
    ca_secret: ObjectName | None = None
    """Name of a Secret whose ca.crt holds the CA that verifies jwksUrl. If unset, the public CAs are used."""

    model_config = with_rules(
        (
            "has(self.audiences) != (has(self.allowUnverifiedAudience) && self.allowUnverifiedAudience)",
            "security.oauth needs either audiences or allowUnverifiedAudience: true",
        ),
    )


class Security(Part):
    """The cluster's TLS certificate, OAuth provider, ACL authorization and admin API access.

    Brokers always authenticate each other with a secret that the operator generates.
    """

    authorization: Authorization | None = None
    """Enables ACLs. `authorization: {}` is enough. Required unless disableAuthorization is true."""
    # Not a field of `authorization`: after a rollback the API server would drop it, and the rest would turn ACLs on.
    disable_authorization: bool | None = None
    """Set this instead of authorization for a cluster without ACLs, in which every client may do everything."""
    tls: TlsCertificate | None = None
    """The certificate of the listeners with tls: true."""
    oauth: OAuth | None = None
    """The token issuer for listeners with authentication OAuth."""
    admin_namespaces: (
        Annotated[
            list[Annotated[str, Field(pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$", max_length=63)]], Field(max_length=50)
        ]
        | None
    ) = None
    """Namespaces, in addition to the operator's, from which the NetworkPolicy allows access to the admin port. Include that
    of Prometheus.

    /metrics on that port shows topic and group names without a token. If unset, the list is the cluster's namespace.
    """

    model_config = with_rules(
        (
            "!has(self.authorization) || !has(self.disableAuthorization) || !self.disableAuthorization",
            "give either security.authorization or security.disableAuthorization",
        ),
    )
