// Keeps a task running in each of some slots, by requesting the steps of `tables.slot-plan`.
#include "internal.h"

enum {
    // After a healthy life of so many ms, a failure is the first of a new row.
    STEADY = 60000,
    // The `action` of a plan that is not a reason to kill.
    FORGET = 4,
    // Converts fuel to the unit of `kelson_spend`.
    FUEL_OF_A_ROW = 6000,
};

// Bits of the plan's `options`.
enum {
    PER_AGENT = 1,
    UNAVAILABLE_IS_PERCENT = 2,
    SURGE_IS_PERCENT = 4,
    HAS_VOLUMES = 8,
    HAS_FIXED_PORT = 16,
};

static const kelson_backoff usual_backoff = {{1000}, 1.15, {300000}};
static const kelson_rolling usual_rolling = {.min_healthy_time = {5000}};

// ---- Pauses -------------------------------------------------------------------------------------

static uint32_t thousandths_of(const kelson_backoff *backoff) {
    return backoff->factor > 1 ? (uint32_t)KL_MIN(backoff->factor * 1000 + 0.5, UINT32_MAX) : 0;
}

static uint64_t pause_after(const kelson_backoff *backoff, uint32_t attempts) {
    uint64_t pause = backoff->initial.ms, max = backoff->max.ms;
    uint64_t thousandths = thousandths_of(backoff);
    for (; thousandths > 1000 && attempts > 1 && pause && pause < max; attempts--) {
        uint64_t longer;
        if (__builtin_mul_overflow(pause, thousandths, &longer)) longer = UINT64_MAX;
        pause = KL_MAX(longer / 1000, pause + 1);
    }
    return KL_MIN(pause, max);
}

// Whether its end is no part of a loop: a person asked for it, its agent died under it, it had a
// long healthy life, or it was the first try of its slot and healthy long enough.
static bool is_forgiven(const kelson_task *ended, uint64_t min_healthy_ms) {
    uint64_t lived = KL_LESS(ended->state_since, ended->healthy_since);
    bool was_healthy = ended->healthy_since &&
                       (lived >= STEADY || (lived >= min_healthy_ms && ended->attempts <= 1));
    bool is_by_order = ended->is_ended_by_hand && ended->is_stop_asked;
    return is_by_order || ended->is_agent_lost || was_healthy;
}

uint64_t kelson_retry_at(const kelson_backoff *backoff, const kelson_task *ended,
                         uint64_t min_healthy_ms) {
    uint64_t since = ended->state_since;
    if (is_forgiven(ended, min_healthy_ms)) return since;
    uint64_t pause = pause_after(backoff ? backoff : &usual_backoff, ended->attempts);
    return since + KL_MIN(pause, UINT64_MAX - since);
}

// ---- Slots --------------------------------------------------------------------------------------

typedef kelson_scheduler_tables_slot_plan_columns_t slot_plan;

static slot_plan plan_of(const kelson_work *work, kelson_slots slots) {
    const kelson_backoff *backoff = slots.backoff ? slots.backoff : &usual_backoff;
    const kelson_rolling *rolling = slots.rolling ? slots.rolling : &usual_rolling;
    uint32_t options = 0;
    if (slots.is_per_agent) options |= PER_AGENT;
    if (rolling->max_unavailable.is_percent) options |= UNAVAILABLE_IS_PERCENT;
    if (rolling->max_surge.is_percent) options |= SURGE_IS_PERCENT;
    if (work->has_volumes) options |= HAS_VOLUMES;
    if (work->has_fixed_port) options |= HAS_FIXED_PORT;
    slot_plan plan;
    kelson_scheduler_tables_slot_plan(work->id, slots.count, options,
                                      rolling->max_unavailable.number, rolling->max_surge.number,
                                      rolling->min_healthy_time.ms, backoff->initial.ms,
                                      thousandths_of(backoff), backoff->max.ms, &plan);
    return plan;
}

// Requests the steps of a plan, as far as the turn's budget allows. Returns how many slots wait.
static size_t apply(const kelson_work *work, const slot_plan *plan) {
    for (size_t row = 0; row < plan->task.len; row++) {
        const kelson_task *task = kl_task_of(plan->task.ptr[row]);
        uint32_t action = plan->action.ptr[row];
        if (!(action == FORGET ? kelson_forget(task) : kelson_kill(task, action))) break;
    }
    if (plan->wake_at.len) kelson_wake_at(work, plan->wake_at.ptr[0]);
    kelson_slot *starts = kelson_alloc(plan->slot.len, sizeof *starts);
    for (size_t row = 0; row < plan->slot.len; row++) {
        starts[row].slot = plan->slot.ptr[row];
        if (plan->agent.len) starts[row].agent = plan->agent.ptr[row];
    }
    kelson_spend(plan->slot.len + (size_t)(plan->fuel.ptr[0] / FUEL_OF_A_ROW));
    return kelson_start(work, starts, plan->slot.len, NULL).count;
}

static kelson_status status_of(const kelson_work *work, size_t waiting) {
    kelson_scheduler_tables_slot_status_columns_t row;
    kelson_scheduler_tables_slot_status(work->id, (uint32_t)waiting, KL_STRING(work->shape), &row);
    return (kelson_status){row.health.ptr[0], row.rollout.ptr[0], KL_TEXT(row.reason.ptr[0]),
                           KL_TEXT(row.message.ptr[0])};
}

kelson_status kelson_keep_slots(const kelson_work *work, kelson_slots slots) {
    kl_require_tended(work, __func__);
    if (slots.is_per_agent && !work->kind->is_per_agent)
        kl_misuse("per-agent slots require .is_per_agent on kind '%s'", work->kind->name);
    uint32_t group = kl_group;
    kl_group = 0;
    slot_plan plan = plan_of(work, slots);
    kelson_status status = status_of(work, apply(work, &plan));
    kelson_say(work, status);
    kl_group = group;
    return status;
}

kelson_status kelson_keep_slots_guarded(const kelson_work *work, kelson_slots slots) {
    return kelson_keep_slots(work, slots);
}
