"""The AutoMQCluster settings for Kafka listeners: their ports, TLS, authentication and external addresses."""

from typing import Annotated, Final, Literal

from pydantic import Field

from automq_operator.spec.base import ObjectName, Part, with_rules

_LABEL: Final = "([A-Za-z0-9-]|[{](nodeId|zone)[}])+"
_ROUTE_LABEL: Final = "([a-z0-9-]|[{](nodeId|zone)[}])+"
_HOST: Final = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$"

AWS_SCHEME: Final = "service.beta.kubernetes.io/aws-load-balancer-scheme"
"""The annotation that the AWS Load Balancer Controller and EKS Auto Mode read."""


def _has_login(listener: str) -> str:
    """Return the CEL expression for whether the clients of a listener must authenticate."""
    return (
        f"({listener}.clientAuthentication == 'Tls' || "
        f"(has({listener}.authentication) && size({listener}.authentication) > 0))"
    )


class ParentRef(Part):
    """A Gateway API Gateway that a Kafka listener's TLSRoutes attach to.

    It needs a listener with protocol TLS and mode Passthrough.
    """

    name: ObjectName
    """The name of the Gateway."""
    namespace: Annotated[str, Field(pattern=r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$", max_length=63)] | None = None
    """The namespace of the Gateway. Unset: the namespace of the cluster."""
    section_name: ObjectName | None = None
    """The name of one of the Gateway's listeners. Unset: every listener that allows the routes."""


class Advertised(Part):
    """The addresses at which external clients reach the brokers."""

    host_template: Annotated[str, Field(pattern=r"^[A-Za-z0-9.{}-]+$", max_length=253)] | None = None
    """Template for a broker's host name, in which {nodeId} and {zone} are replaced.

    If unset, the load balancer's address is used.
    """
    port_base: Annotated[int, Field(ge=1, le=65000)] | None = None
    """Each broker's advertised port is this number plus its id.

    If unset, the listener's port or the Service's node port is used.
    """
    bootstrap_host: Annotated[str, Field(pattern=_HOST, max_length=253)] | None = None
    """Host name for the bootstrap.servers of external clients.

    It is added to the certificate. Required for type TLSRoute.
    """
    port: Annotated[int, Field(ge=1, le=65535)] | None = None
    """For type TLSRoute: the port at which clients reach the Gateway. Unset: 443."""

    # This is a CEL rule and not a pattern, because the operator validates patterns when it reads, and must still accept
    # stored resources.
    model_config = with_rules(
        (
            f"!has(self.hostTemplate) || self.hostTemplate.matches('^{_LABEL}([.]{_LABEL})*[.]?$')",
            "hostTemplate gives no host name: only {nodeId} and {zone} are replaced, and each dot follows a name",
        )
    )


class Listener(Part):
    """A Kafka listener that clients connect to."""

    name: Annotated[str, Field(pattern=r"^[a-z][a-z0-9]*$", max_length=12)]
    """Name of the listener. Broker settings use it in upper case."""
    type: Literal["Internal", "LoadBalancer", "NodePort", "TLSRoute"] = "Internal"
    """Internal: for clients inside the Kubernetes cluster. LoadBalancer and NodePort: each broker gets a Service of this
    type. TLSRoute: all brokers share the address of a Gateway, which routes TLS connections by host name."""
    port: Annotated[int, Field(ge=1024, le=65535)] = 9092
    """Port of the listener on the brokers and their Services."""
    tls: bool = False
    """Whether the listener uses TLS, with the certificate from security.tls."""
    client_authentication: Literal["None", "Tls"] = "None"
    """Tls requires a client certificate signed by the CA in ca.crt.

    The certificate's subject becomes the client's principal.
    """
    authentication: (
        Annotated[
            list[Literal["ScramSha512", "ScramSha256", "Plain", "OAuth", "ServiceAccount"]],
            Field(max_length=4, json_schema_extra={"x-kubernetes-list-type": "set"}),
        ]
        | None
    ) = None
    """SASL mechanisms with which clients may authenticate. If unset, the listener does not use SASL.

    ScramSha512 is recommended. Plain is for clients that support nothing else; it sends the password, so it requires
    tls. OAuth accepts tokens from the issuer in security.oauth, and also requires tls. ServiceAccount accepts the
    tokens of this Kubernetes cluster's ServiceAccounts for the audience automq.io/<namespace>/<cluster>. It requires tls
    and security.authorization, and cannot share a listener with OAuth.
    """
    allow_anonymous: bool | None = None
    """Must be true if a listener of another type than Internal has neither authentication nor clientAuthentication."""
    advertised: Advertised = Advertised()
    """The addresses at which external clients reach the brokers."""
    annotations: Annotated[dict[str, Annotated[str, Field(max_length=1024)]], Field(max_length=50)] = {}
    """Annotations of the listener's Services and TLSRoutes; {nodeId} and {zone} are replaced in the values."""
    scheme: Literal["internal", "internet-facing"] | None = None
    """For type LoadBalancer: whether the load balancers are private or public. It cannot be changed once it is set.
    Unset: the controller's default, which is internal with the AWS Load Balancer Controller and with EKS Auto Mode."""
    load_balancer_class: Annotated[str, Field(min_length=1, max_length=317)] | None = None
    """For type LoadBalancer: the controller that creates the load balancers, such as service.k8s.aws/nlb or
    eks.amazonaws.com/nlb. An existing Service keeps its class until it is deleted."""
    load_balancer_source_ranges: Annotated[list[Annotated[str, Field(max_length=49)]], Field(max_length=100)] | None = (
        None
    )
    """For type LoadBalancer: the CIDR ranges of the clients that may connect. Unset: all."""
    external_traffic_policy: Literal["Cluster", "Local"] | None = None
    """For types LoadBalancer and NodePort, as in a Service. Local preserves the client's address, and only the node of a
    broker forwards to that broker. Unset: Cluster."""
    ip_family_policy: Literal["SingleStack", "PreferDualStack", "RequireDualStack"] | None = None
    """For all types but Internal, as in a Service. Unset: new Services use the primary IP family of the Kubernetes cluster."""
    parent_refs: Annotated[list[ParentRef], Field(min_length=1, max_length=8)] | None = None
    """For type TLSRoute: the Gateways that the routes attach to."""

    # Type Internal accepts and ignores the fields of the other types, so that changing the type alone closes a listener.
    model_config = with_rules(
        ("self.clientAuthentication == 'None' || self.tls", "clientAuthentication Tls needs tls: true"),
        # A stored listener that is already external and anonymous stays valid.
        (
            f"self.type == 'Internal' || {_has_login('self')} || (has(self.allowAnonymous) && self.allowAnonymous) || "
            f"(oldSelf.hasValue() && oldSelf.value().type == self.type && !{_has_login('oldSelf.value()')})",
            "an external listener needs authentication, clientAuthentication or allowAnonymous: true",
        ),
        (
            "!has(self.authentication) || !('Plain' in self.authentication) || self.tls",
            "authentication Plain sends passwords unencrypted: it needs tls: true",
        ),
        (
            "!has(self.authentication) || !('OAuth' in self.authentication) || self.tls",
            "authentication OAuth sends tokens unencrypted: it needs tls: true",
        ),
        (
            "!has(self.authentication) || !('ServiceAccount' in self.authentication) || self.tls",
            "authentication ServiceAccount sends tokens unencrypted: it needs tls: true",
        ),
        (
            "!has(self.authentication) || !('ServiceAccount' in self.authentication && 'OAuth' in self.authentication)",
            "a listener accepts tokens from one issuer: give OAuth and ServiceAccount a listener each",
        ),
        (
            "self.type != 'NodePort' || (has(self.advertised) && has(self.advertised.hostTemplate))",
            "a NodePort listener needs advertised.hostTemplate: no Service reports the nodes' names",
        ),
        ("!(self.port in [9091, 9644])", "ports 9091 and 9644 are reserved for the inter-broker and admin listeners"),
        ("!(self.name in ['internal', 'admin'])", "the listener names internal and admin are reserved"),
        (
            "!has(self.advertised) || !has(self.advertised.hostTemplate) || "
            "self.advertised.hostTemplate.contains('{nodeId}') || has(self.advertised.portBase) || "
            "self.type == 'NodePort'",
            "advertised.hostTemplate gives every broker the same address: add {nodeId} to it, or a portBase",
        ),
        (
            "self.type != 'TLSRoute' || self.tls",
            "a TLSRoute listener needs tls: true: the Gateway routes by the TLS server name",
        ),
        (
            "self.type != 'TLSRoute' || (has(self.parentRefs) && has(self.advertised) && "
            "has(self.advertised.hostTemplate) && has(self.advertised.bootstrapHost))",
            "a TLSRoute listener needs parentRefs, advertised.hostTemplate and advertised.bootstrapHost",
        ),
        (
            "self.type != 'TLSRoute' || !has(self.advertised) || !has(self.advertised.portBase)",
            "the brokers of a TLSRoute listener share one port: use advertised.port instead of portBase",
        ),
        (
            "self.type != 'TLSRoute' || !has(self.advertised) || !has(self.advertised.hostTemplate) || "
            f"self.advertised.hostTemplate.matches('^{_ROUTE_LABEL}([.]{_ROUTE_LABEL})*$')",
            "advertised.hostTemplate of a TLSRoute listener must be in lower case and must not end with a dot",
        ),
        (
            "self.type in ['Internal', 'TLSRoute'] || "
            "!(has(self.parentRefs) || (has(self.advertised) && has(self.advertised.port)))",
            "parentRefs and advertised.port need type TLSRoute",
        ),
        (
            "self.type in ['Internal', 'LoadBalancer'] || "
            "!(has(self.scheme) || has(self.loadBalancerClass) || has(self.loadBalancerSourceRanges))",
            "scheme, loadBalancerClass and loadBalancerSourceRanges need type LoadBalancer",
        ),
        (
            "self.type != 'TLSRoute' || !has(self.externalTrafficPolicy)",
            "externalTrafficPolicy needs type LoadBalancer or NodePort",
        ),
        (
            f"!has(self.scheme) || !has(self.annotations) || !('{AWS_SCHEME}' in self.annotations)",
            "give either scheme or the annotation aws-load-balancer-scheme",
        ),
        (
            "self.type != 'LoadBalancer' || oldSelf.type != 'LoadBalancer' || !has(oldSelf.scheme) || "
            "(has(self.scheme) && self.scheme == oldSelf.scheme)",
            "scheme cannot be changed: add a listener with the other scheme, move the clients, then remove this listener",
        ),
    )
