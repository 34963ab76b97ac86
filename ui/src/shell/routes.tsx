import type { ComponentType } from "react";
import { deferred } from "@/components/deferred";
import { OverviewPage } from "@/pages/overview/OverviewPage";

function page<Name extends string>(
  name: Name,
  load: () => Promise<Record<NoInfer<Name>, ComponentType>>,
) {
  return deferred<object>(async () => (await load())[name]);
}

/** The page of each path under `/ui`. */
export const ROUTES: Record<string, ComponentType> = {
  "/": OverviewPage,
  "/workloads": page("WorkloadsPage", () => import("@/pages/workloads/WorkloadsPage")),
  "/workloads/:kind/:name": page("WorkloadPage", () => import("@/pages/workloads/WorkloadPage")),
  "/tasks": page("TasksPage", () => import("@/pages/tasks/TasksPage")),
  "/tasks/:id": page("TaskPage", () => import("@/pages/tasks/TaskPage")),
  "/sources": page("SourcesPage", () => import("@/pages/gitops/SourcesPage")),
  "/sources/*": page("SourcePage", () => import("@/pages/gitops/SourcePage")),
  "/environments": page("EnvironmentsPage", () => import("@/pages/gitops/EnvironmentsPage")),
  "/history": page("HistoryPage", () => import("@/pages/gitops/HistoryPage")),
  "/drift": page("DriftPage", () => import("@/pages/gitops/DriftPage")),
  "/plan": page("PlanPage", () => import("@/pages/gitops/PlanPage")),
  "/map": page("MapPage", () => import("@/pages/cluster/MapPage")),
  "/agents": page("AgentsPage", () => import("@/pages/cluster/AgentsPage")),
  "/agents/:id": page("AgentPage", () => import("@/pages/cluster/AgentPage")),
  "/members": page("MembersPage", () => import("@/pages/cluster/MembersPage")),
  "/namespaces": page("NamespacesPage", () => import("@/pages/cluster/NamespacesPage")),
  "/volumes": page("VolumesPage", () => import("@/pages/cluster/VolumesPage")),
  "/frameworks": page("FrameworksPage", () => import("@/pages/cluster/FrameworksPage")),
  "/events": page("EventsPage", () => import("@/pages/cluster/EventsPage")),
  "/audit": page("AuditPage", () => import("@/pages/cluster/AuditPage")),
};
