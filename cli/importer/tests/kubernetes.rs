//! Kubernetes objects keep their meaning, or are not deployed.

use kelson_importer::Conversion;

use super::{assert_shows, from_files, from_stdin};

fn object(kind: &str, name: &str, fields: &str) -> String {
    format!("---\n{{apiVersion: v1, kind: {kind}, metadata: {{name: {name}}}, {fields}}}\n")
}

/// A workload with the label `app: NAME`, and further fields of its spec, pod and container.
fn workload(kind: &str, name: &str, [spec, pod, container]: [&str; 3]) -> String {
    let pod = format!("{{containers: [{{name: a, image: x, {container}}}], {pod}}}");
    object(
        kind,
        name,
        &format!(
            "spec: {{template: {{metadata: {{labels: {{app: {name}}}}}, spec: {pod}}}, {spec}}}"
        ),
    )
}

fn service(name: &str, spec: &str) -> String {
    object(
        "Service",
        name,
        &format!("spec: {{selector: {{app: db}}, {spec}}}"),
    )
}

fn with_db(objects: &[String]) -> Conversion {
    let ports = "ports: [{name: sql, containerPort: 5432}]";
    from_stdin(workload("StatefulSet", "db", ["serviceName: peers", "", ports]) + &objects.concat())
}

#[test]
fn each_service_keeps_its_name_and_its_ports() {
    let conversion = with_db(&[
        service(
            "peers",
            "clusterIP: None, publishNotReadyAddresses: true, ports: [{port: 1, targetPort: sql}]",
        ),
        service(
            "sql",
            "ports: [{port: 80, targetPort: sql}, {port: 81, targetPort: 5432}]",
        ),
        workload(
            "Job",
            "sql",
            ["", "", "args: ['$(SQL_SERVICE_HOST):$(SQL_SERVICE_PORT)']"],
        ),
    ]);
    let expected = [
        "aliases: [peers, sql]",
        "{subdomain: peers, headless: [peers]}",
        "publishNotReady: true",
        "startOrder: ordered",
        "5432, servicePort: 80}",
        "5432, servicePort: 81}",
        "== sql-job.yaml",
        "sql:80",
    ];
    assert_shows(
        &conversion,
        &expected,
        &["servicePort: 1", "Action", "Unconverted"],
    );
}

#[test]
fn a_port_is_no_more_open_than_its_service() {
    let balancer = "type: LoadBalancer, ports: [{port: 5432}]";
    let ranged = service(
        "db",
        &format!("{balancer}, loadBalancerSourceRanges: [192.0.2.0/24]"),
    );
    assert_shows(
        &with_db(&[ranged]),
        &["listen: 5432", "sourceRanges"],
        &["publish", " port: 5432"],
    );
    let internal = service(
        "db, annotations: {example.test/load-balancer-type: Internal}",
        balancer,
    );
    assert_shows(
        &with_db(&[internal]),
        &["containerPort: 5432}", "stays inside"],
        &["kind: Route"],
    );
    let node = service(
        "db",
        "type: NodePort, ports: [{port: 5432, nodePort: 30432}]",
    );
    assert_shows(&with_db(&[node]), &["port: 30432}"], &["publish"]);
    let dynamic = service("db", "type: NodePort, ports: [{port: 5432}]");
    assert_shows(&with_db(&[dynamic]), &["5432, publish: node}"], &[]);
    let probed = workload(
        "Deployment",
        "a",
        ["", "", "livenessProbe: {tcpSocket: {port: 9}}"],
    );
    assert_shows(&from_stdin(probed), &["containerPort: 9}"], &[]);
}

#[test]
fn network_policies_become_allow_lists() {
    for (spec, present, absent) in [
        ("", "allowFrom: []", "allowTo"),
        ("policyTypes: [Egress]", "allowTo: []", "allowFrom"),
        ("ingress: [{}], egress: [{}]", "kind: Service", "allow"),
        (
            "ingress: [{from: [{podSelector: {}}]}]",
            "[{namespace: default}]",
            "cidr",
        ),
        (
            "ingress: [{from: [{podSelector: {matchExpressions: [{key: app, operator: NotIn, values: [db]}]}}], ports: [{port: sql}]}]",
            "[{workload: Service/web, ports: [5432]}]",
            "cidr",
        ),
        (
            "ingress: [{from: [{podSelector: {matchLabels: {app: other}}}]}]",
            "which are denied",
            "workload:",
        ),
        (
            "ingress: [{from: [{podSelector: {matchLabels: {app: web}}, namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: b}}}]}]",
            "allowFrom: []",
            "workload:",
        ),
        (
            "ingress: [{from: [{namespaceSelector: {matchLabels: {name: ingress-nginx}}}]}]",
            "[{ingress: true}]",
            "cidr",
        ),
        (
            "egress: [{to: [{namespaceSelector: {matchExpressions: [{key: kubernetes.io/metadata.name, operator: In, values: [kube-system, data]}]}}]}]",
            "allowTo: [{namespace: data}]",
            "kube-system",
        ),
        (
            "ingress: [{from: [{podSelector: {matchExpressions: [{key: app, operator: In, values: [traefik, web]}]}}]}]",
            "{workload: Service/web}\n      - {ingress: true}",
            "cidr",
        ),
        (
            "egress: [{to: [{namespaceSelector: {}, podSelector: {matchLabels: {k8s-app: kube-dns}}}]}]",
            "allowTo: []",
            "Action",
        ),
        // The first is only the Service's port.
        (
            "ingress: [{ports: [{port: 80}, {port: unknown}, {port: 1, protocol: SCTP}]}]",
            "allowFrom: []",
            "cidr",
        ),
        (
            "egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}}], ports: [{port: 7, endPort: 8, protocol: UDP}]}]",
            r#"except: ["10.1.0.0/16"], ports: ["7/udp", "8/udp"]"#,
            "Action",
        ),
        (
            "ingress: [{form: [{podSelector: {}}]}]",
            "Error",
            "kind: Service",
        ),
    ] {
        let conversion = with_db(&[
            workload("Deployment", "web", [""; 3]),
            service("db", "ports: [{port: 80, targetPort: sql}]"),
            object(
                "NetworkPolicy",
                "p",
                &format!("spec: {{podSelector: {{matchLabels: {{app: db}}}}, {spec}}}"),
            ),
        ]);
        assert_shows(&conversion, &[present], &[absent]);
    }
}

#[test]
fn volumes_keep_their_sharing_and_their_permissions() {
    let pod = "securityContext: {fsGroup: 7}, volumes: [{name: v, persistentVolumeClaim: {claimName: store}}, {name: s, secret: {secretName: s, defaultMode: 0400}}, {name: t, emptyDir: {}}]";
    let mounts = "volumeMounts: [{name: v, mountPath: /a, subPath: a}, {name: v, mountPath: /b/, subPath: b/}, {name: s, mountPath: /s}, {name: t, mountPath: /t}]";
    let conversion = from_stdin(
        [
            workload("Deployment", "web", ["", pod, mounts]),
            object(
                "PersistentVolumeClaim",
                "store",
                "spec: {resources: {requests: {storage: 3Gi}}}",
            ),
            object("Secret", "s", "stringData: {key: hunter2}"),
        ]
        .concat(),
    );
    let expected = [
        "{sharedVolume: store, subPath: a, path: /a, copyImage: false}",
        "{sharedVolume: store, subPath: b, path: /b, copyImage: false}",
        "{scratch: t, path: /t}",
        "size: 3Gi",
        "maxSurge: 0",
        "fsGroup: 7",
        r#"{path: /s/key, secretRef: s-key, mode: "0440", owner: "0"}"#,
    ];
    assert_shows(
        &conversion,
        &expected,
        &["hunter2", "Action", "Unconverted"],
    );
}

#[test]
fn a_workload_that_would_lose_data_or_protection_is_pending() {
    let mount = "volumeMounts: [{name: v, mountPath: /v}]";
    let foreign = object("NetworkPolicy", "p", "spec: {}").replace("v1", "projectcalico.org/v3");
    for input in [
        workload(
            "Deployment",
            "a",
            ["", "volumes: [{name: v, nfs: {path: /}}]", mount],
        ),
        workload(
            "Deployment",
            "a",
            ["", "volumes: [{name: v, configMap: {name: users}}]", mount],
        ),
        workload(
            "Deployment",
            "a",
            ["", "", "envFrom: [{secretRef: {name: login}}]"],
        ),
        workload(
            "Deployment",
            "a",
            [
                "",
                "volumes: [{name: v, persistentVolumeClaim: {claimName: old}}]",
                mount,
            ],
        ),
        workload(
            "StatefulSet",
            "a",
            [
                "volumeClaimTemplates: [{metadata: {name: v}, spec: {dataSource: {name: snapshot}}}]",
                "",
                mount,
            ],
        ),
        workload("Deployment", "a", ["", "runtimeClassName: gvisor", ""]),
        workload("Deployment", "a", [""; 3]) + &foreign,
        workload("DaemonSet", "a", ["", "", "}, {name: proxy, image: x"]),
    ] {
        assert_eq!(from_stdin(input.clone()).pending, ["a"], "{input}");
    }
    let optional = workload(
        "Deployment",
        "a",
        [
            "",
            "",
            "envFrom: [{secretRef: {name: login, optional: true}}]",
        ],
    );
    assert_shows(&from_stdin(optional), &["== a.yaml\n"], &["Action"]);
}

#[test]
fn a_large_configuration_file_loses_only_its_comments() {
    let (pod, mount) = (
        "volumes: [{name: v, configMap: {name: c}}]",
        "volumeMounts: [{name: v, mountPath: /v}]",
    );
    let data = format!(
        r#"data: {{a.conf: "{}port 1"}}"#,
        r"# password=hunter2\n".repeat(4000)
    );
    let input = workload("Deployment", "a", ["", pod, mount]) + &object("ConfigMap", "c", &data);
    assert_shows(
        &from_stdin(input),
        &["a.conf\nport 1"],
        &["hunter2", "pending"],
    );
}

#[test]
fn helm_hooks_run_when_an_installation_would_run_them() {
    let hook = |phase: &str| {
        let name = format!("{phase}, annotations: {{helm.sh/hook: {phase}}}");
        with_db(&[object(
            "Pod",
            &name,
            "spec: {restartPolicy: Never, containers: [{image: x}]}",
        )])
    };
    assert_shows(
        &hook("pre-install"),
        &["dependsOn: [{kind: Job, name: pre-install}]"],
        &[],
    );
    assert_shows(&hook("post-install"), &["kind: Job"], &["dependsOn"]);
    assert_shows(&hook("pre-upgrade"), &["suspend: true"], &["dependsOn"]);
    assert_shows(&hook("pre-delete"), &["pre-delete hook"], &["kind: Job"]);
}

#[test]
fn an_ingress_with_tls_never_becomes_plain_http() {
    let rules = "rules: [{host: a.example.test, http: {paths: [{backend: {serviceName: db, servicePort: 80}}]}}]";
    for (annotations, tls, expected) in [
        (
            "",
            "hosts: ['*.example.test'], secretName: s",
            "tls: {secretRef: s}",
        ),
        ("", "secretName: s", "tls: {secretRef: s}"),
        ("", "hosts: [a.example.test]", "tls: {secretRef: web-tls}"),
        (
            "cert-manager.io/issuer: a",
            "secretName: s",
            "tls: {acme: true}",
        ),
        ("~server-alias: b.test", "secretName: s", "hosts: [b.test]"),
        (
            "~from-to-www-redirect: 'true'",
            "secretName: s",
            "hosts: [www.a.example.test]",
        ),
        (
            "~enable-cors: 'true'",
            "secretName: s",
            "Access-Control-Allow-Origin",
        ),
    ] {
        let name = format!("web, annotations: {{{annotations}}}")
            .replace('~', "nginx.ingress.kubernetes.io/");
        let ingress = object(
            "Ingress",
            &name,
            &format!("spec: {{{rules}, tls: [{{{tls}}}]}}"),
        );
        assert_shows(
            &with_db(&[service("db", "ports: [{port: 80}]"), ingress]),
            &[expected, "tls:"],
            &[],
        );
    }
}

#[test]
fn a_disruption_budget_caps_the_unavailable_tasks() {
    let spec = "replicas: 10, strategy: {rollingUpdate: {maxUnavailable: 5}}";
    for (rule, expected) in [
        ("minAvailable: 75%", "maxUnavailable: 2"),
        ("maxUnavailable: 7", "maxUnavailable: 5"),
        ("minAvailable: 10", "disruption budget of 0"),
    ] {
        let fields = format!("spec: {{selector: {{matchLabels: {{app: web}}}}, {rule}}}");
        let input = workload("Deployment", "web", [spec, "", ""])
            + &object("PodDisruptionBudget", "web", &fields);
        assert_shows(&from_stdin(input), &[expected], &["Unconverted"]);
    }
}

fn autoscaled(container: &str, spec: &str) -> Conversion {
    let spec = format!(
        "spec: {{scaleTargetRef: {{apiVersion: apps/v1, kind: Deployment, name: web}}, maxReplicas: 8, {spec}}}"
    );
    from_stdin(
        workload("Deployment", "web", ["", "", container])
            + &object("HorizontalPodAutoscaler", "web", &spec),
    )
}

const CPU_REQUEST: &str = "resources: {requests: {cpu: 500m}}";

#[test]
fn the_cpu_target_of_each_autoscaler_version_is_converted() {
    for spec in [
        "targetCPUUtilizationPercentage: 60",
        "metrics: [{type: Resource, resource: {name: cpu, targetAverageUtilization: 60}}]",
        "metrics: [{resource: {name: cpu, target: {type: Utilization, averageUtilization: 60}}}]",
        "metrics: [{containerResource: {name: cpu, container: a, target: {averageValue: 300m}}}]",
    ] {
        assert_shows(
            &autoscaled(CPU_REQUEST, spec),
            &["min: 1", "max: 8", "60%", "scaleDownAfter: 5m"],
            &["Unconverted", "Action"],
        );
    }
    let spec = "minReplicas: 2, behavior: {scaleDown: {stabilizationWindowSeconds: 30, policies: [{type: Pods}]}}";
    assert_shows(
        &autoscaled(CPU_REQUEST, spec),
        &[
            "min: 2",
            "80%",
            "scaleDownAfter: 30s",
            "behavior.scaleDown.policies]",
        ],
        &[],
    );
}

#[test]
fn an_autoscaler_that_cannot_be_converted_leaves_a_fixed_count() {
    for (container, spec, reason) in [
        ("", "", "no CPU request"),
        (
            CPU_REQUEST,
            "minReplicas: 9",
            "out of range; check that `instances: 9`",
        ),
        (
            CPU_REQUEST,
            "metrics: [{resource: {name: memory}}]",
            "does not scale on this metric",
        ),
        (
            CPU_REQUEST,
            "behavior: {scaleDown: {selectPolicy: Disabled}}",
            "one direction",
        ),
    ] {
        assert_shows(
            &autoscaled(container, spec),
            &["is not autoscaled", reason],
            &["autoscale:"],
        );
    }
}

#[test]
fn a_misspelled_or_missing_kind_is_located() {
    for (line, expected) in [
        ("kind: Deploymnet", ":2 [] `kind: Deploymnet` is not"),
        ("", ":1 [] this object has no `kind`"),
    ] {
        let text = format!("apiVersion: apps/v1\n{line}\nmetadata: {{name: a}}\n");
        assert_shows(
            &from_files(&[("project/a.yaml", &text)], &[]),
            &[expected],
            &[],
        );
        assert_shows(&from_stdin(text), &[expected], &[]);
    }
}

/// A Gateway with an HTTP, an HTTPS and a TCP listener, before the Service `sql`.
fn with_gateway(routes: &[(&str, &str, &str)]) -> Conversion {
    let listeners = "{name: http, protocol: HTTP, port: 80}, {name: tcp, protocol: TCP, port: 5000}, \
        {name: https, protocol: HTTPS, port: 443, hostname: '*.a.test', tls: {certificateRefs: [{name: pem}]}}";
    let mut objects = vec![object(
        "Gateway",
        "edge",
        &format!("spec: {{listeners: [{listeners}]}}"),
    )];
    objects.extend(
        routes
            .iter()
            .map(|(kind, name, spec)| object(kind, name, &format!("spec: {{{spec}}}"))),
    );
    for object in &mut objects {
        *object = object.replace("apiVersion: v1", "apiVersion: gateway.networking.k8s.io/v1");
    }
    objects.push(service("sql", "ports: [{port: 80, targetPort: sql}]"));
    with_db(&objects)
}

#[test]
fn gateway_routes_keep_their_matches_filters_and_certificates() {
    let to = "backendRefs: [{name: sql, port: 80}]";
    let rewrite = "{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /v2}}}";
    let secure = "parentRefs: [{name: edge, sectionName: https}], hostnames: [shop.a.test]";
    let conversion = with_gateway(&[
        (
            "HTTPRoute",
            "plain",
            "parentRefs: [{name: edge, sectionName: http}], rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]",
        ),
        (
            "HTTPRoute",
            "shop",
            &format!(
                "{secure}, rules: [{{matches: [{{path: {{value: /api/}}, method: PUT}}], filters: [{rewrite}], {to}}}]"
            ),
        ),
        (
            "GRPCRoute",
            "calls",
            &format!(
                "{secure}, rules: [{{matches: [{{method: {{service: a.B, method: C}}}}], {to}}}]"
            ),
        ),
        (
            "TCPRoute",
            "raw",
            &format!("parentRefs: [{{name: edge}}], rules: [{{{to}}}]"),
        ),
    ]);
    let present = [
        "shop.a.test",
        "path: /api",
        "PUT",
        "prefix: /v2",
        "path: /a.B/C",
        "secretRef: pem",
        "listen: 5000",
    ];
    assert_shows(
        &conversion,
        &present,
        &[
            "scheme: https",
            "allowHttp",
            "needs a Kubernetes controller",
            "denySourceRanges",
        ],
    );
}

#[test]
fn a_protected_gateway_route_never_becomes_an_open_one() {
    let to = "backendRefs: [{name: sql, port: 80}]";
    let route =
        |parent: &str, rule: &str| format!("parentRefs: [{{{parent}}}], rules: [{{{rule}{to}}}]");
    let filtered = route(
        "name: edge",
        "filters: [{type: ExtensionRef, extensionRef: {name: login}}], ",
    );
    assert_shows(
        &with_gateway(&[("HTTPRoute", "shop", &filtered)]),
        &["denySourceRanges"],
        &[],
    );
    let (open, policy) = (
        route("name: edge", ""),
        "targetRefs: [{kind: Gateway, name: edge}]",
    );
    let conversion = with_gateway(&[
        ("HTTPRoute", "shop", &open),
        ("SecurityPolicy", "login", policy),
    ]);
    assert_shows(&conversion, &["SecurityPolicy login may protect it"], &[]);
    let mesh = route("kind: Service, name: sql", "");
    assert_shows(
        &with_gateway(&[("HTTPRoute", "shop", &mesh)]),
        &["attaches to no Gateway"],
        &["kind: Route"],
    );
}

#[test]
fn a_startup_probe_holds_back_the_health_check() {
    let probe = |name: &str| {
        format!("{name}Probe: {{exec: {{command: [is-{name}]}}, failureThreshold: 30}}, ")
    };
    let convert = |names: &[&str]| {
        let probes = String::from_iter(names.iter().copied().map(probe));
        from_stdin(workload("Deployment", "db", ["", "", &probes]))
    };
    let present = ["readiness:", "is-startup", "is-liveness", "grace: 5m"];
    assert_shows(&convert(&["startup", "liveness"]), &present, &[]);
    let all = convert(&["startup", "liveness", "readiness"]);
    assert_shows(
        &all,
        &["is-readiness", "waits for the readiness check instead"],
        &["is-startup"],
    );
}
