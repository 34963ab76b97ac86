import { Page } from "@/components/Page";
import { TaskBrowser } from "./TaskBrowser";

export function TasksPage() {
  return (
    <Page title="Tasks">
      <TaskBrowser />
    </Page>
  );
}
