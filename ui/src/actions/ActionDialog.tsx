import { useMutation, useQuery } from "@tanstack/react-query";
import { useId, useState } from "react";
import { ApiError, isTransient } from "@/api/client";
import { PlanEffect } from "@/changes/PlanEffect";
import { SNAPSHOT, usePlan } from "@/changes/usePlan";
import { Dialog } from "@/components/Dialog";
import { ErrorState } from "@/components/ErrorState";
import { Loaded } from "@/components/Loaded";
import { Notice } from "@/components/Notice";
import { useIsClusterReader } from "@/shell/useNamespace";
import type { Action } from "./action";
import { FieldInput } from "./FieldInput";
import { useDenial } from "./permission";
import { Submission } from "./submission";

/** The kernel's refusal of a request that would undo a repair, which `anyway` overrides. */
const WOULD_UNDO = "K0373";

interface Props {
  action: Action;
  onClose(): void;
  onDone(message: string): void;
}

function reveal(element: HTMLElement | null): void {
  element?.scrollIntoView({ block: "center" });
}

/** Shows the effect of an action, and submits it once the user confirms. */
export function ActionDialog({ action, onClose, onDone }: Props) {
  const id = useId();
  const denial = useDenial(action);
  const proposal = useQuery({
    ...SNAPSHOT,
    queryKey: ["proposal", id],
    queryFn: async () => action.propose(),
  });
  const { fields, request } = proposal.data ?? {};
  // The plan of a revision can reveal other namespaces.
  const planned = useIsClusterReader() ? proposal.data?.plan : undefined;
  const plan = usePlan(planned, { alone: true });
  const [skipsPlan, setSkipsPlan] = useState(false);
  const sending = useMutation({
    mutationFn: (submission: Submission) => submission.send(),
    onSuccess: (reply) => onDone(reply ? `${action.done}: ${reply}` : action.done),
  });
  const isUnknown = isTransient(sending.error);
  const wouldUndo = sending.error instanceof ApiError && sending.error.code === WOULD_UNDO;
  const [anyway, setAnyway] = useState(false);
  const lacksPlan = planned !== undefined && !plan.data;
  const isReady = request && !denial && !sending.isPending && (!lacksPlan || skipsPlan);

  function submit(form: HTMLFormElement): void {
    if (!isReady) return;
    const filled = [...new FormData(form)].filter(([, value]) => value !== "");
    const values = Object.fromEntries(filled.map(([name, value]) => [name, String(value)]));
    const asked = request(values);
    if (wouldUndo && anyway && "setOverride" in asked) asked.setOverride.anyway = true;
    sending.mutate((isUnknown && sending.variables) || new Submission(asked));
  }

  const footer = (
    <>
      <span className="action-note muted wide">
        {!action.isUnaudited && "Recorded in the audit log. "}Git is not changed.
      </span>
      <button type="button" className="button" disabled={sending.isPending} onClick={onClose}>
        {isUnknown ? "Close" : "Cancel"}
      </button>
      <button
        type="submit"
        form={id}
        className={`button primary ${action.style ?? ""}`}
        disabled={!isReady}
      >
        {sending.isPending ? "Submitting…" : isUnknown ? "Retry" : action.label}
      </button>
    </>
  );
  return (
    <Dialog
      title={action.title}
      wide={planned !== undefined}
      footer={footer}
      onClose={() => sending.isPending || onClose()}
    >
      {denial && (
        <Notice tone="warn" title="Permission denied">
          {denial}
        </Notice>
      )}
      <Loaded query={proposal}>{({ effect }) => effect}</Loaded>
      {planned && (
        <Loaded query={plan}>
          {(data) => (
            <PlanEffect
              plan={data}
              ignoredHolds={planned.ignoredHolds}
              heldObjects={planned.heldObjects}
            />
          )}
        </Loaded>
      )}
      {lacksPlan && !denial && (
        <label className="check">
          <input type="checkbox" onChange={(event) => setSkipsPlan(event.target.checked)} />
          Continue without the plan
        </label>
      )}
      <form
        id={id}
        className="action-form"
        onSubmit={(event) => {
          event.preventDefault();
          submit(event.currentTarget);
        }}
      >
        {fields && !denial && (
          <fieldset disabled={sending.isPending || isUnknown}>
            {fields.map((field) => (
              <FieldInput key={field.name} field={field} />
            ))}
          </fieldset>
        )}
      </form>
      {sending.error && (
        <div ref={reveal}>
          {isUnknown ? (
            <Notice tone="warn" title="The outcome is unknown">
              <p>{sending.error.message}</p>
              <p>Retry from this dialog: the action is then applied at most once.</p>
            </Notice>
          ) : (
            <ErrorState error={sending.error} />
          )}
          {wouldUndo && (
            <label className="check">
              <input
                type="checkbox"
                checked={anyway}
                onChange={(event) => setAnyway(event.target.checked)}
              />
              {action.label} anyway
            </label>
          )}
        </div>
      )}
    </Dialog>
  );
}
