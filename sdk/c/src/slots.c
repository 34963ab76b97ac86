// Keeps a task running in each of some slots. It decides as `Slots` of the Rust SDK does, in the
// same order and with the same words: tests/languages/scenarios holds all SDKs to that.
#include "internal.h"

enum {
    LAST_SLOT = 1000000,
    // From which try in a row on a slot counts as failing.
    FAILING = 3,
    // After a healthy life of so many ms, a failure is the first of a new row.
    STEADY = 60000,
    // When to check a blocked replacement again, in ms. Freed capacity triggers no turn.
    RETRY = 30000,
};

static const kelson_backoff usual_backoff = {{1000}, 1.15, {300000}};
static const kelson_rolling usual_rolling = {.min_healthy_time = {5000}};

// A slot that is wanted, and what it holds.
typedef struct {
    kelson_slot start;
    // A task that is as it should be, and one that is to be replaced.
    const kelson_task *fresh, *stale;
    // The youngest task that has ended, where it ran the version that is wanted.
    const kelson_task *last_try;
    bool is_open; // Whether anything is done about it now.
    bool has_tasks, is_ending, is_proved, is_stale_working;
} held;

// All slots of a workload, in order.
typedef struct {
    const kelson_work *work;
    kelson_slots asked;
    held *slots;
    size_t count;
    // New tasks on agents that cannot be reached. They count as away: it may be the new version
    // that has cut their agents off.
    uint32_t silent;
    const kelson_task *first_silent;
    // The first task whose successor cannot be placed.
    const kelson_task *blocked;
} keeping;

#define EACH_OPEN(slot, all)                                                                       \
    for (const held *slot = (all)->slots; slot < (all)->slots + (all)->count; slot++)              \
        if (slot->is_open)

// Whether it counts against what may be away. A slot that never had room does not.
static bool is_away(const held *slot) {
    return slot->has_tasks && !slot->is_proved && !slot->is_stale_working;
}

// ---- Pauses -------------------------------------------------------------------------------------

static uint64_t pause_after(const kelson_backoff *backoff, uint32_t attempts) {
    uint64_t pause = backoff->initial.ms, max = backoff->max.ms;
    uint64_t thousandths = backoff->factor > 1 ? (uint64_t)(backoff->factor * 1000 + 0.5) : 0;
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

// Whether a live task has been restarted in place.
static bool is_restarted(const kelson_task *task) { return task && kelson_end_of(task); }

uint64_t kelson_retry_at(const kelson_backoff *backoff, const kelson_task *ended,
                         uint64_t min_healthy_ms) {
    uint64_t since = ended->state_since;
    if (is_forgiven(ended, min_healthy_ms)) return since;
    uint64_t pause = pause_after(backoff ? backoff : &usual_backoff, ended->attempts);
    return since + KL_MIN(pause, UINT64_MAX - since);
}

// ---- Which slots are wanted ---------------------------------------------------------------------

// Gives slots to agents whose numbers are too high to be one: that which their task or volumes
// have, or else the highest that is free.
static void number_late_agents(keeping *all) {
    const kelson_work *work = all->work;
    kl_tree own = {0}, taken = {0};
    size_t count;
    const kelson_slot *homes = kelson_volumes(work, work->generation, &count);
    for (size_t place = 0; place < count; place++) {
        kl_put(&own, homes[place].agent, 0)->value = (void *)&homes[place].slot;
        kl_put(&taken, homes[place].slot, 0);
    }
    for (size_t place = 0; place < work->task_count; place++) {
        kl_put(&own, work->tasks[place].agent, 0)->value = (void *)&work->tasks[place].slot;
        kl_put(&taken, work->tasks[place].slot, 0);
    }
    for (size_t place = 0; place < all->count; place++)
        kl_put(&taken, all->slots[place].start.agent, 0);
    int32_t next = LAST_SLOT;
    count = 0;
    for (size_t place = 0; place < all->count; place++) {
        held slot = all->slots[place];
        if (slot.start.agent > LAST_SLOT) {
            const uint32_t *has = kl_get(&own, slot.start.agent, 0);
            while (!has && next >= 0 && kl_find(&taken, (uint64_t)next, 0)) next--;
            if (!has && next < 0) continue;
            slot.start.slot = has ? *has : (uint32_t)next--;
        }
        all->slots[count++] = slot;
    }
    all->count = count;
    qsort(all->slots, count, sizeof *all->slots, kl_by_slot);
    kl_clear(&own);
    kl_clear(&taken);
}

static void list_slots(keeping *all) {
    const kl_suitable *agents = NULL;
    all->count = all->asked.count;
    if (all->asked.is_per_agent) agents = kl_suitable_agents(all->work, &all->count);
    all->slots = kelson_alloc(all->count, sizeof *all->slots);
    for (uint32_t place = 0; place < all->count; place++) {
        uint32_t agent = agents ? agents[place].agent : 0;
        all->slots[place].start = (kelson_slot){agents ? agent : place, agent};
        all->slots[place].is_open = !agents || agents[place].is_open;
    }
    if (agents && agents[all->count - 1].agent > LAST_SLOT) number_late_agents(all);
}

// ---- What they hold -----------------------------------------------------------------------------

static bool works(const kelson_task *task) {
    return task && kelson_is_working(task) && kelson_is_reachable(task->agent);
}

// Ends what no slot may hold, and forgets what nobody needs to see.
static void weed(const keeping *all, held *slot, const kelson_task *tasks, size_t count) {
    const kelson_work *work = all->work;
    bool can_move = !slot->start.agent && !work->has_volumes;
    const kelson_task *ended = NULL;
    slot->has_tasks = count > 0;
    while (count--) {
        const kelson_task *task = &tasks[count];
        if (kelson_has_ended(task)) {
            if (ended) kelson_forget(task);
            else ended = task;
            continue;
        }
        bool has_to_go = can_move && (task->deadline || kelson_is_draining(task->agent));
        bool is_fresh = task->template_id == work->template_id && !has_to_go;
        const kelson_task **place = is_fresh ? &slot->fresh : &slot->stale, *younger = *place;
        if (!kelson_is_live(task)) {
            slot->is_ending = true;
        } else if (task->health == KELSON_CHECK_UNHEALTHY && kelson_is_reachable(task->agent)) {
            kelson_kill(task, KELSON_KILL_UNHEALTHY);
            slot->is_ending = true;
        } else if (younger) {
            // The one that works stays.
            bool is_better = kelson_is_working(task) && !kelson_is_working(younger);
            kelson_kill(is_better ? younger : task, KELSON_KILL_REPLACED);
            *place = is_better ? task : younger;
            slot->is_ending = true;
        } else {
            *place = task;
        }
    }
    uint64_t min_healthy = all->asked.rolling->min_healthy_time.ms;
    slot->is_proved =
        works(slot->fresh) && kelson_has_passed(work, min_healthy, slot->fresh->healthy_since);
    slot->is_stale_working = works(slot->stale);
    bool may_crash_again = slot->is_proved && ended &&
                           slot->fresh->attempts > FAILING && ended->healthy_since &&
                           KL_LESS(ended->state_since, ended->healthy_since) >= min_healthy &&
                           !kelson_has_passed(work, STEADY, slot->fresh->healthy_since);
    if (ended && slot->is_proved && !may_crash_again) kelson_forget(ended);
    else if (ended && ended->template_id == work->template_id) slot->last_try = ended;
    if (slot->fresh && slot->fresh->attempts > FAILING && is_restarted(slot->fresh) &&
        !(works(slot->fresh) && kelson_has_passed(work, STEADY, slot->fresh->healthy_since)))
        slot->last_try = slot->fresh;
}

// Ends or forgets a task of a slot that is not wanted.
static void clear(const kelson_task *task) {
    if (kelson_has_ended(task)) kelson_forget(task);
    else if (kelson_is_live(task)) kelson_kill(task, KELSON_KILL_SCALED_DOWN);
}

static void count_silent(keeping *all, const kelson_task *first, const kelson_task *end) {
    while (end > first && end[-1].template_id != all->work->template_id) end--;
    if (end == first) return;
    const kelson_task *task = end - 1;
    bool is_cut_off = task->state == KELSON_TASK_LOST ||
                      (kelson_is_live(task) && !kelson_is_reachable(task->agent));
    if (is_cut_off && !all->silent++) all->first_silent = task;
}

static void survey(keeping *all) {
    const kelson_task *task = all->work->tasks, *end = task + all->work->task_count;
    for (held *slot = all->slots; slot < all->slots + all->count; slot++) {
        while (task < end && task->slot < slot->start.slot) clear(task++);
        const kelson_task *first = task;
        while (task < end && task->slot == slot->start.slot) task++;
        if (slot->is_open) weed(all, slot, first, (size_t)(task - first));
        else count_silent(all, first, task);
    }
    while (task < end) clear(task++);
}

// ---- Rolling ------------------------------------------------------------------------------------

// `added`: 0 counts a part of a task as none, 99 as a whole.
static uint32_t amount_of(kelson_amount amount, size_t all, uint32_t added) {
    if (!amount.is_percent) return amount.number;
    return (uint32_t)(((uint64_t)all * amount.number + added) / 100);
}

static bool take(uint32_t *left) {
    if (!*left) return false;
    --*left;
    return true;
}

// Bits of `suitable-flags`.
enum { NO_FREE = 2, NO_IN_PLACE = 4, NOT_ALL_IN_PLACE = 8, NOT_ALL_FREE = 16 };
// A successor fits nowhere, only if no other one is waiting, or along with all others.
enum { NOWHERE, ALONE, ALWAYS };

// The kernel's capacity estimate, read on demand.
typedef struct {
    bool is_read, is_pending;
    kl_tree agents, homes;
    // Two agents with free capacity are enough, since one may be the task's own.
    const kl_suitable *spare[2];
} successors;

static int fit_on(const kl_suitable *agent, uint32_t none, uint32_t not_all) {
    if (!agent || !agent->is_open || agent->flags & none) return NOWHERE;
    return agent->flags & not_all ? ALONE : ALWAYS;
}

static void read_successors(const keeping *all, successors *next) {
    size_t count, found = 0;
    const kl_suitable *agent = kl_suitable_agents(all->work, &count);
    for (; count--; agent++) {
        kl_put(&next->agents, agent->agent, 0)->value = (void *)agent;
        if (found < 2 && fit_on(agent, NO_FREE, 0)) next->spare[found++] = agent;
    }
    const kelson_slot *home = kelson_volumes(all->work, all->work->generation, &count);
    for (; count--; home++) kl_put(&next->homes, home->slot, 0)->value = (void *)home;
    EACH_OPEN(slot, all) {
        next->is_pending |= is_away(slot) && !slot->fresh && !is_restarted(slot->stale);
    }
    next->is_read = true;
}

// Whether a working task may stop before its successor has an offer.
static bool may_stop(keeping *all, successors *next, const kelson_task *task) {
    if (!next->is_read) read_successors(all, next);
    const kelson_slot *home = kl_get(&next->homes, task->slot, 0);
    bool can_move = !home && !all->asked.is_per_agent;
    int fit = fit_on(kl_get(&next->agents, task->agent, 0), NO_IN_PLACE, NOT_ALL_IN_PLACE);
    if ((home && !home->agent) || (can_move && task->deadline)) fit = NOWHERE;
    for (size_t index = 0; can_move && index < 2; index++) {
        const kl_suitable *other = next->spare[index];
        if (other && other->agent != task->agent)
            fit = KL_MAX(fit, fit_on(other, NO_FREE, NOT_ALL_FREE));
    }
    if (fit == NOWHERE && !all->blocked) all->blocked = task;
    bool is_allowed = fit == ALWAYS || (fit == ALONE && !next->is_pending);
    next->is_pending |= is_allowed;
    return is_allowed;
}

// Ends the tasks that may be replaced now, and starts those that are due. Returns how many wait.
static size_t roll(keeping *all) {
    successors next = {0};
    const kelson_work *work = all->work;
    const kelson_rolling *rolling = all->asked.rolling;
    bool is_alone = work->has_volumes || work->has_fixed_port;
    uint32_t surge = is_alone ? 0 : amount_of(rolling->max_surge, all->count, 99);
    uint32_t away = amount_of(rolling->max_unavailable, all->count, 0);
    if (!away && !surge) away = 1;
    away = KL_LESS(away, all->silent);
    surge = KL_LESS(surge, all->silent);
    // A task that restarts in place is not given up for a version that has yet to work.
    bool is_on_trial = false;
    EACH_OPEN(slot, all) {
        is_on_trial |= !slot->is_proved && (slot->fresh || slot->last_try);
        if (is_away(slot)) take(&away);
        if (!!slot->fresh + !!slot->stale + slot->is_ending > 1) take(&surge);
    }
    kelson_slot *starts = kelson_alloc(all->count, sizeof *starts);
    size_t count = 0;
    EACH_OPEN(slot, all) {
        bool is_empty = !slot->fresh && !slot->is_ending;
        if (slot->stale) {
            if (!kelson_is_reachable(slot->stale->agent)) continue;
            bool must_stop = true;
            if (is_away(slot) && is_restarted(slot->stale))
                must_stop = !is_on_trial && may_stop(all, &next, slot->stale);
            else if (!slot->is_proved && slot->is_stale_working)
                must_stop = is_empty && away && may_stop(all, &next, slot->stale) && take(&away);
            if (must_stop) {
                kelson_kill(slot->stale, KELSON_KILL_REPLACED);
                continue;
            }
        }
        if (!is_empty || (slot->stale && !take(&surge))) continue;
        uint64_t healthy = rolling->min_healthy_time.ms, at = 0;
        if (slot->last_try) at = kelson_retry_at(all->asked.backoff, slot->last_try, healthy);
        if (kelson_has_passed(work, 0, at)) starts[count++] = slot->start;
    }
    kl_clear(&next.agents);
    kl_clear(&next.homes);
    if (all->blocked) kelson_wake_at(work, (kelson_now() / RETRY + 1) * RETRY);
    return kelson_start(work, starts, count, NULL).count;
}

// ---- How they do --------------------------------------------------------------------------------

static kelson_status status_of(const keeping *all, size_t waiting) {
    const kelson_work *work = all->work;
    size_t open = 0, proved = 0, stale = 0;
    const kelson_task *failing = NULL;
    const uint32_t *away = all->first_silent ? &all->first_silent->slot : NULL;
    EACH_OPEN(slot, all) {
        open++;
        proved += slot->is_proved;
        stale += slot->stale != NULL;
        if (!away && is_away(slot)) away = &slot->start.slot;
        const kelson_task *last = slot->last_try;
        if (!failing && last && last->attempts >= FAILING && !is_forgiven(last, 0)) failing = last;
    }

    kelson_text text = {0};
    kelson_append(&text, "%zu of %zu tasks are healthy", proved, open);
    if (stale) kelson_append(&text, ", %zu to be replaced", stale);
    if (stale && away) kelson_append(&text, " once %s.%u is healthy", work->name, *away);
    if (waiting) kelson_append(&text, ", %zu waiting for %s", waiting, work->shape);
    if (all->count > open)
        kelson_append(&text, "; unreachable or draining agents skipped: %zu",
                      all->count - open);
    kelson_status status = {KELSON_PROGRESSING, KELSON_ROLLOUT_PROGRESSING, "", text.chars};
    if (failing) {
        const char *end = kelson_end_of(failing);
        kelson_append(&text, "; %s.%u has %s %u times in a row: %s", work->name, failing->slot,
                      failing->state == KELSON_TASK_FINISHED ? "ended" : "failed",
                      failing->attempts - kelson_is_live(failing), end ? end : "");
        status = (kelson_status){KELSON_DEGRADED, status.rollout, "CrashLoop", text.chars};
    } else if (all->blocked) {
        kelson_append(&text, "; %s.%u keeps running: no capacity for a successor of %s", work->name,
                      all->blocked->slot, work->shape);
        status = (kelson_status){KELSON_DEGRADED, status.rollout, "Unplaceable", text.chars};
    } else if (waiting) {
        status.reason = "Waiting";
    } else if (proved < open || stale) {
        status.reason = "Starting";
    } else if (!open && all->count) {
        status.reason = "NoAgent";
    } else {
        status.health = KELSON_HEALTHY;
        status.rollout = KELSON_ROLLOUT_COMPLETE;
        if (!open && all->asked.is_per_agent) {
            status.reason = "NoAgent";
            status.message = "no agent is eligible";
        }
    }
    return status;
}

kelson_status kelson_keep_slots(const kelson_work *work, kelson_slots slots) {
    kl_require_tended(work, __func__);
    if (slots.is_per_agent && !work->kind->is_per_agent)
        kl_misuse("per-agent slots require .is_per_agent on kind '%s'", work->kind->name);
    if (!slots.rolling) slots.rolling = &usual_rolling;
    uint32_t group = kl_group;
    kl_group = 0;
    keeping all = {.work = work, .asked = slots};
    list_slots(&all);
    kelson_spend(KL_LESS(all.count, work->task_count));
    survey(&all);
    kelson_status status = status_of(&all, roll(&all));
    kelson_say(work, status);
    kl_group = group;
    return status;
}

kelson_status kelson_keep_slots_guarded(const kelson_work *work, kelson_slots slots) {
    return kelson_keep_slots(work, slots);
}
