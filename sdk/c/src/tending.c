// From turns to workloads and back: which are tended, and what becomes of their demand, statuses
// and wake-ups.
//
// A turn tends workloads that were offered something, changed, were refused something, or are due
// by time. Where there is no room for all, those with offers come first, and the others go on in
// the next turn behind the one that was tended last. So a workload with nothing to do costs
// nothing, and none starves.
#include "internal.h"

// Where the seat's state has the workload that was tended last, while there is no room for all.
#define PLACE "place"

// Workloads that asked for something in the last turn, which may have been refused.
static kl_tree asked;
// When time alone changes something of a workload: by cluster time, and by wall time.
static kl_tree alarms[2];
// What PLACE says; 0: it is not there.
static uint64_t place;

// ---- What a workload wants otherwise than before ------------------------------------------------

static void follow_status(kl_workload *workload) {
    kelson_status now = kl_this.status, before = workload->status;
    if (!now.reason) return;
    if (workload->status_generation == workload->row.generation && before.reason &&
        now.health == before.health && now.rollout == before.rollout &&
        strcmp(now.reason, before.reason) == 0 && strcmp(now.message, before.message) == 0)
        return;
    kl_wish_for((kl_wish){KL_STATUS, .subject = workload->row.id,
                          .number = workload->row.generation, .first = now.health,
                          .second = now.rollout, .text = now.reason, .more = now.message});
    kl_empty(&workload->of_status);
    now.reason = kl_copy(&workload->of_status, now.reason, strlen(now.reason));
    now.message = kl_copy(&workload->of_status, now.message, strlen(now.message));
    workload->status = now;
    workload->status_generation = workload->row.generation;
}

static void follow_alarms(kl_workload *workload) {
    for (int clock = 0; clock < 2; clock++) {
        kl_remove(&alarms[clock], workload->alarms[clock], workload->row.id);
        workload->alarms[clock] = kl_this.alarms[clock];
        if (kl_this.alarms[clock]) kl_put(&alarms[clock], kl_this.alarms[clock], workload->row.id);
    }
}

// ---- One workload -------------------------------------------------------------------------------

static void tend(kl_workload *workload) {
    const char *unreadable = kl_read_spec(workload);
    const kelson_work *work = kl_this.work = kl_with_tasks(workload);
    uint64_t written = kl_turn.written_bytes;
    kl_this.failure = unreadable;
    kl_begin_group();
    if (!unreadable && kl_migrate()) work->kind->tend(work);
    kl_group = 0;
    if (kl_turn.written_bytes != written && kelson_state_left() == 0) kelson_fail(KL_STATE_IS_FULL);
    if (kl_this.failure)
        kl_this.status = (kelson_status){KELSON_DEGRADED, KELSON_ROLLOUT_PAUSED, "NotScheduled",
                                         kl_this.failure};
}

// Returns how many rows it was worth.
static size_t visit(kl_workload *workload, const kl_run *runs, size_t run_count) {
    kl_arena mark = kl_scratch;
    uint64_t id = workload->row.id, bytes = kl_turn.bytes_left;
    kl_remove(&kl_pending, id, 0);
    kl_this = (kl_visit){
        .role = KL_TENDS,
        .is_first = !kl_turn.operations && !kl_turn.written_bytes,
        .runs = runs,
        .run_count = run_count,
    };
    // A workload without tasks may have left without a last row.
    if (!kelson_scheduler_tables_workload_name(id, &(framework_string_t){0}))
        workload->is_there = false;
    if (workload->is_there) tend(workload);
    else kl_clear_away(kl_this.work = kl_with_tasks(workload));

    if (kl_this.is_cut) kl_put(&kl_pending, id, 0);
    if (kl_turn.bytes_left != bytes) kl_put(&asked, id, 0);
    follow_status(workload);
    follow_alarms(workload);
    size_t rows = KL_ROWS_OF_A_WORKLOAD + kl_this.rows;
    kl_this = (kl_visit){0};
    kl_drop_if_over(workload);
    kl_release(&kl_scratch, mark);
    return rows;
}

// ---- One turn -----------------------------------------------------------------------------------

// How far a turn has come.
typedef struct {
    size_t rows;
    bool is_cut;
    kl_list tended; // The workloads whose demand it replaces.
} progress;

// Returns whether there was room.
static bool try_visit(progress *turn, uint64_t id, const kl_run *runs, size_t run_count) {
    const kl_workload *known = kl_get(&kl_workloads, id, 0);
    // A large one waits for a turn that has the fuel.
    bool is_large = known && turn->rows && turn->rows + known->tasks.count > 2 * KL_ROWS;
    turn->is_cut = turn->is_cut || turn->rows >= KL_ROWS || is_large || !kl_has_room_for_work(0);
    if (turn->is_cut) {
        kl_put(&kl_pending, id, 0);
        return false;
    }
    turn->rows += visit(kl_workload_of(id), runs, run_count);
    *KL_PUSH(&turn->tended, uint64_t) = id;
    return true;
}

static void begin_instance(void) {
    static bool is_begun;
    if (is_begun) return;
    is_begun = true;
    const char *kept = kl_state(PLACE);
    place = kept ? strtoull(kept, NULL, 10) : 0;
    // Some may have been removed while there was no instance.
    kl_stir_owners();
}

static void follow_config(void) {
    static kl_arena arena;
    static const char *known;
    if (!kelson_this_framework.config) return;
    framework_string_t config;
    kelson_scheduler_tables_config(&config);
    if (known && strcmp(known, KL_TEXT(config)) == 0) return;
    kl_empty(&arena);
    known = kl_copy(&arena, KL_TEXT(config), config.len);
    for (kl_node **node = kl_nodes(&kl_workloads); *node; node++)
        kl_put(&kl_pending, (*node)->key, 0);
}

static void find_due(void) {
    if (asked.count && kl_has_refusals())
        for (kl_node **node = kl_nodes(&asked); *node; node++) kl_put(&kl_pending, (*node)->key, 0);
    kl_clear(&asked);
    uint64_t now[2] = {kl_call.now, kl_call.wall};
    for (int clock = 0; clock < 2; clock++) {
        for (kl_node *due; (due = kl_first(&alarms[clock])) && due->key <= now[clock];) {
            kl_put(&kl_pending, due->subkey, 0);
            kl_remove(&alarms[clock], due->key, due->subkey);
        }
    }
}

// Keeps the place at which the next turn goes on, for an instance that knows nothing else.
static void keep_place(uint64_t last) {
    if (last != place) kl_write(PLACE, last ? kelson_format("%" PRIu64, last) : NULL);
    place = last;
}

static void visit_all(progress *turn) {
    size_t run_count, count = 0, behind = 0;
    const kl_run *runs = kl_find_offers(&run_count);
    for (size_t at = 0; at < run_count; at++) kl_remove(&kl_pending, runs[at].workload, 0);
    uint64_t *others = kelson_alloc(kl_pending.count, sizeof *others), last = place;
    for (kl_node **node = kl_nodes(&kl_pending); *node; node++) {
        others[count++] = (*node)->key;
        behind += (*node)->key <= place;
    }
    for (size_t first = 0, end = 0; first < run_count; first = end) {
        while (end < run_count && runs[end].workload == runs[first].workload) end++;
        try_visit(turn, runs[first].workload, runs + first, end - first);
    }
    for (size_t done = 0; done < count; done++) {
        uint64_t id = others[(behind + done) % count];
        if (!try_visit(turn, id, NULL, 0)) break;
        last = id;
    }
    keep_place(turn->is_cut ? last : 0);
}

void kl_take_turn(void) {
    kl_begin_turn();
    kl_read_rows();
    begin_instance();
    kl_answer_calls();
    // Nobody is tended before all is heard: a task could be forgotten whose last words still wait.
    progress turn = {.is_cut = !kl_hear()};
    follow_config();
    find_due();
    visit_all(&turn);
    kl_send_wishes();
    framework_list_u64_t tended = {turn.tended.items, turn.tended.count};
    kelson_scheduler_outcome_sync_demand(&tended);
    if (kl_pending.count) kelson_scheduler_outcome_wake_at(kl_call.now);
    if (alarms[0].count) kelson_scheduler_outcome_wake_at(kl_first(&alarms[0])->key);
    if (alarms[1].count) kelson_scheduler_outcome_wake_at_wall(kl_first(&alarms[1])->key);
}
