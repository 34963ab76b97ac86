//! The history of the cluster version: each feature, the version that introduced it, and what
//! earlier versions do instead.
//!
//! Every member must derive the same state from a log, and the logs of all releases must replay. So
//! a change to `apply` gets a row here, and takes effect when the cluster adopts that version. A
//! member that opens old data also runs at the data's version until the leader raises it.
//!
//! Other code asks for a [`Feature`] and names no version number. The exceptions are the registries
//! of encodings in the state's codec, and the `since` of [template fields](crate::template_fields).
//! The version of a released row never changes.

macro_rules! features {
    ($($(#[$doc:meta])* $name:ident = $since:literal, before: $before:literal;)*) => {
        /// A behaviour that a cluster has from some version on.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Feature {
            $(
                $(#[$doc])*
                #[doc = concat!("\n\nBefore cluster version ", $since, ": ", $before, ".")]
                $name,
            )*
        }

        impl Feature {
            /// The cluster version that introduced it.
            #[inline]
            pub const fn since(self) -> u32 {
                match self {
                    $(Self::$name => $since,)*
                }
            }
        }
    };
}

features! {
    /// Blobs have records, and a command can refer only to a recorded one.
    BlobRecords = 1, before: "entries refer to content that only one member had";

    /// An agent offers devices and custom resources, and a template asks for them.
    CustomResources = 2, before: "they are removed from its description, and rejected in templates";
    /// Sources, namespaces and their limits are objects in git.
    DeclaredSources = 2, before: "their kinds are rejected";
    /// `kelson drift revert` undoes a manual edit.
    DriftRevert = 2, before: "it is rejected";
    /// An agent cannot be declared gone while a fenced task may still run on it.
    FenceWait = 2, before: "it is declared gone immediately";
    /// A demand can be a gang.
    Gangs = 2, before: "a turn with a gang cannot be encoded";
    /// A launch overrides the environment and resources of its template.
    LaunchOverrides = 2, before: "a turn with overrides cannot be encoded";
    /// A task can exit with the cause `MachineUnfit`.
    MachineUnfit = 2, before: "such an exit has no cause";
    /// `kind: Namespace` sets quotas, guarantees and reservations.
    Namespaces = 2, before: "the kind has no effect";
    /// A launch without an offer is refused with `NotOffered`.
    NotOffered = 2, before: "it has no refusal code of its own";
    /// The scheduler stops the tasks of a removed object, in its own order.
    OrderedRemoval = 2, before: "the kernel stops them all";
    /// A demand has `agent`, `choices` and `spares_others`.
    PinnedDemands = 2, before: "a turn that sets them cannot be encoded";
    /// A template has placement rules.
    Placement = 2, before: "they are rejected";
    /// A template has a priority, which its namespace limits.
    Priorities = 2, before: "the field is rejected, and nothing is preempted";
    /// A new component of a framework is certified, and starts on probation.
    Probation = 2, before: "it replaces the old one outright, or fails as `NotAllowed`";
    /// A seat stores the details of its refusals.
    RefusalDetails = 2, before: "it stores their summaries";
    /// Templates refer to secrets, and the use of their keys is audited.
    Secrets = 2, before: "the references and the audit records are rejected";
    /// A seat's state may shrink gradually while it is above a lowered limit.
    ShrinkingSeatState = 2, before: "every write that leaves it above the limit is refused";
    /// Sources have a history.
    SourceHistory = 2, before: "no rows are stored";
    /// Schedulers send messages to tasks, and reply to calls.
    TaskMessages = 2, before: "a turn with either cannot be encoded";
    /// A kind has lists of templates.
    TemplateLists = 2, before: "its framework waits, or runs without the lists if it is built in";
    /// Tasks have persistent volumes.
    Volumes = 2, before: "a launch with volumes is refused, and volume IDs have no counter";

    /// Audit records have a tenant.
    AuditTenants = 3, before: "the tenant is empty";
    /// A framework's component comes from a registry.
    ComponentUrls = 3, before: "`component.url` and `component.pullSecret` are rejected";
    /// A failing framework is reported at any time.
    FailingFrameworks = 3, before: "it is reported only during a probation";
    /// A manual edit of an image removes the digest beside it.
    ImageUnpinning = 3, before: "the digest of the old image stays";
    /// Agents report the state of their proxies.
    ProxyReports = 3, before: "the reports are dropped";
    /// A pull secret counts as a reference to its blob.
    PullSecrets = 3, before: "it is no reference";
    /// Reads of logs and usage are audited.
    ReadAudit = 3, before: "they leave no record";
    /// The cluster serves `kind: Route`.
    Routes = 3, before: "Routes are rejected, and existing ones wait for the upgrade";
    /// Services have records, virtual IPs and subsets.
    Services = 3, before: "they have none, and a scheduler's subsets are not validated";
    /// A task's predecessor can be an earlier task of its slot with the same template.
    SlotPredecessors = 3, before: "it is always the newest task of the slot";
    /// After a restore, singletons do not start while an old instance may still run.
    StartHolds = 3, before: "they start immediately";
    /// A namespace has security rules.
    TaskSecurity = 3, before: "`security` is rejected";
    /// A new workload adopts orphaned volumes and their notes.
    VolumeAdoption = 3, before: "a volume stays an orphan until it is mounted, and has no notes";
    /// A workload that makes its scheduler fail is isolated, and exempt from the seat's budgets.
    WorkloadIsolation = 3, before: "the whole seat fails";

    /// The leader evaluates alerts.
    Alerts = 4, before: "none fire";
    /// The aliases of services are checked for conflicts.
    Aliases = 4, before: "they are not checked";
    /// The autoscaler sets the counts of workloads.
    Autoscaling = 4, before: "`autoscale` is rejected, and an existing one has no effect";
    /// Volumes and the control plane have backups.
    Backups = 4, before: "stores and `backup` are rejected, and existing ones have no effect";
    /// The leader reports the analysis of a canary to its scheduler.
    CanaryAnalysis = 4, before: "`analysis` is rejected, and the call is an operator's";
    /// Failed ACME orders and certificates from secrets are stored.
    CertificateRecords = 4, before: "only the leader's memory has them";
    /// A certificate's event names its Route, without the suffix of its record.
    CertificateEvents = 4, before: "it names the record";
    /// A Daemon has `update.onFailure`.
    DaemonRollback = 4, before: "the field is rejected";
    /// Routes have filters, access rules, pools and TCP listeners, which sources need grants for.
    ExtendedRoutes = 4, before: "those fields, their grants and `holdTraffic` are rejected";
    /// A namespace grants exceptions from its security rules.
    Grants = 4, before: "`security.grants` is rejected";
    /// A Raft entry holds a group of commands.
    GroupCommit = 4, before: "it holds one";
    /// A source records the deletion that awaits a decision.
    HeldDeletions = 4, before: "it records only its holds";
    /// Templates expand secrets and `${NAME:url}`.
    Interpolation = 4, before: "both are rejected, and need no capability of the agent";
    /// The keys of secrets can be exported.
    KeyExport = 4, before: "the export is rejected";
    /// A namespace bounds the limits of its tasks.
    Limits = 4, before: "`maxLimits` is rejected";
    /// An agent whose enrollment a quorum recovery lost can register again.
    LostEnrollments = 4, before: "it is treated like any unknown agent";
    /// A namespace has a network policy.
    NetworkPolicy = 4, before: "`network` makes its specification invalid";
    /// Agents report conditions and the results of probes.
    NodeHealth = 4, before: "the reports are dropped";
    /// Rotating a pull secret keeps the tasks.
    PullSecretRotation = 4, before: "it replaces them";
    /// A volume remembers the host ports of its last task.
    RememberedPorts = 4, before: "each task gets any free ports";
    /// Tasks restart in place, according to a policy.
    Restarts = 4, before: "the policy is rejected, and reported restarts are dropped";
    /// Subsets follow role checks, whose results an agent serves on its last port.
    RoleChecks = 4, before: "an election is invalid, and tasks can get that port";
    /// A task that runs as root against its namespace's rules is reported.
    RootViolations = 4, before: "only templates are checked";
    /// Schedulers learn how long cluster time has stood still.
    OutageNotes = 4, before: "they are not notified";
    /// One port number serves both TCP and UDP.
    SharedPortNumbers = 4, before: "the template is rejected";
    /// The cluster serves `kind: Volume`, and a volume can have a nested path or none.
    SharedVolumes = 4, before: "both are rejected, and no new volume is held for a restore";
    /// Simulated agents are cordoned beside real ones, and do not count towards the loss limit.
    SimulatedAgents = 4, before: "they are like any other agent";
    /// Tasks heal during a mass failure, unless an operator has set the loss limit.
    SoftLossLimit = 4, before: "the default limit is strict too";
    /// A source records the selection that it has accepted.
    SourceSelections = 4, before: "it records none";
    /// A Service has `startOrder`.
    StartOrder = 4, before: "the field is rejected";
    /// Tasks have addresses of their own.
    TaskNetwork = 4, before: "`network` is rejected, and nodes lease no blocks";
    /// The operators of a namespace manage the sources that are confined to it.
    TeamOperators = 4, before: "a source has no such namespace, and an override no team";
    /// A workload has a record of its events, failures and origins, and can be rolled back.
    WorkloadRecords = 4, before: "nothing is recorded, and a rollback is refused";

    /// An ingress pool chooses an ACME profile.
    AcmeProfiles = 5, before: "`ingress.acme.profile` is rejected";
    /// Backups are tested, and have a default schedule and `schedule: manual`.
    BackupTests = 5, before: "both fields are rejected, and no schedule means no backup";
    /// An Environment names its cluster, and the configuration the clusters.
    Clusters = 5, before: "both are rejected, and every cluster deploys every Environment";
    /// A template stores `copyImage: false`.
    DeclinedImageCopies = 5, before: "it is stored without the field";
    /// Restores load dumps, mask data and treat volumes as units.
    DumpLoads = 5, before: "the fields and such restores are rejected";
    /// Ephemeral agents drain at shutdown, are removed and then deleted, and get no new volumes.
    EphemeralAgents = 5, before: "they are like any other agent";
    /// Nodes have the conditions from `AddressLost` on.
    ExtendedNodeConditions = 5, before: "they are dropped from a report";
    /// An Environment has `each`, `steps`, `namespace` and `vars`, and a limit of its own.
    Fleets = 5, before: "the fields are rejected, and Environments count as Sources";
    /// A source needs `may.hostAccess` for tasks that reach their host, also in a manual edit.
    HostAccess = 5, before: "the field is rejected, and edits are not checked";
    /// A scheduler imports the host's functions for slots and demand, of scheduler API 0.1.2.
    HostPlanning = 5, before: "its framework waits, because older members cannot load it";
    /// An Environment without `may` has the Route grants of the source that declares it.
    InheritedRouteGrants = 5, before: "it has none";
    /// A namespace requires signed images.
    ImageKeys = 5, before: "`security.imageKeys` is rejected";
    /// The leader commits new versions of tracked images, and a source has warnings about them.
    ImageUpdates = 5, before: "`track` has no effect, because such a warning would be an error";
    /// `publish` filters the ports of a task in its node's network.
    PortFilters = 5, before: "the template is rejected";
    /// Generations are grouped into releases, which a rollback restores.
    Releases = 5, before: "every specification is a release, and is restored whole";
    /// The IDs of backup repositories are remembered, and stores have session tokens.
    RepositoryIds = 5, before: "no ID is stored, and `sessionToken` is rejected";
    /// Sources record soaks, rolled-back releases and what a user saw, and inherit settings.
    SourceTracking = 5, before: "none of it is stored or checked";
    /// `unique` and `maxPer` count the tasks of other versions, and those that are stopping.
    SpreadAcrossVersions = 5, before: "other versions count only on request";
    /// Terminated tasks that are referenced are retained, with their run numbers.
    TaskReferences = 5, before: "they are dropped like any other";
    /// The operators of a namespace confirm destructive changes in it.
    TeamConfirmations = 5, before: "they confirm only prunes";
    /// An accepted revision lists the work that it leaves unfinished.
    UnfinishedRevisions = 5, before: "the list is dropped";
    /// An agent cannot join under the name of another.
    UniqueAgentNames = 5, before: "both join";
}

impl Feature {
    /// Whether a cluster of this version has it.
    #[inline]
    pub const fn is_in(self, cluster_version: u32) -> bool {
        cluster_version >= self.since()
    }

    /// Whether raising the cluster version from `before` to `after` enables it.
    pub const fn is_added(self, before: u32, after: u32) -> bool {
        !self.is_in(before) && self.is_in(after)
    }
}
