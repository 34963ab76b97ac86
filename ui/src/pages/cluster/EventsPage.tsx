import { Page } from "@/components/Page";
import { useNamespace } from "@/shell/useNamespace";
import { EventTable } from "./EventTable";

export function EventsPage() {
  return (
    <Page title="Events" subtitle="The cluster retains its 1,000 most recent events.">
      <EventTable namespace={useNamespace()} />
    </Page>
  );
}
