// From slots that want a task to launches and demand.
#include "internal.h"

// Bits of the `options` of `outcome.add-demand`.
enum { PACK = 1, SPARING = 2 };

// A slot that waits, with the only agent that will do for it.
typedef struct {
    kelson_slot start;
    size_t order;
} waiting;

// An offer that has room left.
typedef struct {
    kl_offer *offer;
    double score;
    uint32_t load; // How many tasks of the workload its agent has.
} candidate;

// ---- Which offer a start takes ------------------------------------------------------------------

// Spread: where the workload has the fewest tasks. Packed: where most of it is already, and then
// where most of the rest has room. Then by the order of the offers, so that the same rows give the
// same places.
static bool is_better(const candidate *a, const candidate *b, bool is_packed) {
    if (a->score != b->score) return a->score > b->score;
    if (a->load != b->load) return is_packed ? a->load > b->load : a->load < b->load;
    if (is_packed && a->offer->count != b->offer->count) return a->offer->count > b->offer->count;
    return a->offer->order < b->offer->order;
}

static void sink(candidate *heap, size_t at, size_t count, bool is_packed) {
    for (size_t child; (child = 2 * at + 1) < count; at = child) {
        if (child + 1 < count && is_better(&heap[child + 1], &heap[child], is_packed)) child++;
        if (!is_better(&heap[child], &heap[at], is_packed)) return;
        candidate above = heap[at];
        heap[at] = heap[child];
        heap[child] = above;
    }
}

// Makes a heap of the offers that have room, with the best first; `count` becomes their number.
static candidate *rank(const kelson_work *work, kl_offer *offers, size_t *count,
                       const kelson_start_options *options) {
    kl_tree loads = {0};
    uint32_t *counters = kelson_alloc(*count, sizeof *counters);
    // Where one agent alone will do, it does not matter what others have.
    if (!offers->only) {
        for (size_t place = 0; place < *count; place++)
            kl_put(&loads, offers[place].agent, 0)->value = &counters[place];
        for (size_t place = 0; place < work->task_count; place++) {
            uint32_t *load = kl_get(&loads, work->tasks[place].agent, 0);
            if (load && kelson_is_live(&work->tasks[place])) ++*load;
        }
    }
    candidate *heap = kelson_alloc(*count, sizeof *heap);
    size_t size = 0;
    kl_this.role = KL_READS;
    for (kl_offer *offer = offers; offer < offers + *count; offer++) {
        if (!offer->count) continue;
        const uint32_t *load = kl_get(&loads, offer->agent, 0);
        double score = options->score ? options->score(work, offer->agent, options->context) : 0;
        heap[size++] = (candidate){offer, score, load ? *load : 0};
    }
    kl_this.role = KL_TENDS;
    kl_clear(&loads);
    for (size_t at = size / 2; at--;) sink(heap, at, size, work->is_packed);
    *count = size;
    return heap;
}

// ---- Launches -----------------------------------------------------------------------------------

void kelson_set_variable(const char *name, const char *format, ...) {
    kl_require(KL_PREPARES, __func__);
    KL_FORMATTED(value, format);
    kl_wish_for((kl_wish){KL_VARIABLE, .text = name, .more = value.chars});
}

void kelson_take_less(const char *resource, uint64_t amount) {
    kl_require(KL_PREPARES, __func__);
    kl_wish_for((kl_wish){KL_LESS_OF, .text = resource, .number = amount});
}

// Returns whether the turn had room.
static bool launch_one(const kelson_work *work, uint32_t slot, const kl_offer *offer,
                       const kelson_start_options *options) {
    if (kl_this.is_cut || !kl_has_room(0)) return false;
    if (options->prepare) {
        kl_account before = kl_turn;
        kl_this.role = KL_PREPARES;
        options->prepare(work, (kelson_slot){slot, offer->agent}, options->context);
        kl_this.role = KL_TENDS;
        if (!kl_has_room(0)) {
            kl_turn = before;
            if (!before.wishes && kl_this.is_first)
                kl_misuse("prepare exceeded the limit of 4,096 bytes of variables per task");
            return false;
        }
    }
    kl_wish_for((kl_wish){KL_LAUNCH, .subject = work->id, .number = offer->generation,
                          .first = slot, .second = offer->id});
    return true;
}

// Launches the first slots, as far as offers and the turn have room; returns how many.
static size_t launch(const kelson_work *work, const waiting *slots, size_t count, kl_offer *offers,
                     size_t offer_count, const kelson_start_options *options) {
    kl_account before = kl_turn;
    bool was_cut = kl_this.is_cut;
    candidate *heap = rank(work, offers, &offer_count, options);
    size_t launched = 0;
    for (; launched < count && offer_count; launched++) {
        if (!launch_one(work, slots[launched].start.slot, heap->offer, options)) {
            kl_this.is_cut = true;
            break;
        }
        heap->load++;
        if (--heap->offer->count == 0) *heap = heap[--offer_count];
        sink(heap, 0, offer_count, work->is_packed);
    }
    size_t least = KL_MIN(options->together, count);
    if (launched >= least) return launched;
    kl_turn = before;
    // Where not even an empty turn has room for them, to try again would never end.
    if (kl_this.is_cut && !was_cut && kl_this.is_first && !before.operations) {
        kl_this.is_cut = false;
        kelson_fail("a gang of %zu tasks exceeds the limit of %zu per turn: see "
                    "spec.limits.operations of the Framework", least, launched);
    }
    return 0;
}

static void add_demand(const kelson_work *work, uint64_t generation, framework_list_u32_t *agents,
                       framework_list_u32_t *counts, const kelson_start_options *options) {
    uint32_t bits = (work->is_packed ? PACK : 0) | (options->is_sparing ? SPARING : 0);
    kelson_scheduler_outcome_add_demand(work->id, generation, 0, agents, counts, bits,
                                        options->priority, options->choices, options->together,
                                        options->hold_until);
}

static int by_agent(const void *one, const void *other) {
    const waiting *a = one, *b = other;
    if (a->start.agent != b->start.agent) return KL_ORDER(a->start.agent, b->start.agent);
    return KL_ORDER(a->order, b->order);
}

// Goes on from `at` behind the offers that come before those for a generation and an agent.
static size_t skip_offers(size_t at, uint64_t generation, uint64_t only) {
    for (; at < kl_this.offer_count; at++) {
        const kl_offer *it = &kl_this.offers[at];
        if (it->generation != generation ? it->generation > generation : it->only >= only) break;
    }
    return at;
}

kelson_unmet kelson_start(const kelson_work *work, const kelson_slot *slots, size_t count,
                          const kelson_start_options *options) {
    static const kelson_start_options plain = {0};
    kl_require_tended(work, __func__);
    if (!options) options = &plain;
    uint64_t generation = options->generation ? options->generation : work->generation;
    size_t home_count = 0, ready = 0;
    const kelson_slot *homes = NULL;
    if (count && (work->has_volumes || generation != work->generation))
        homes = kelson_volumes(work, generation, &home_count);

    uint32_t *left = kelson_alloc(count, sizeof *left);
    kelson_unmet unmet = {.slots = left};
    waiting *queue = kelson_alloc(count, sizeof *queue);
    for (size_t place = 0; place < count; place++) {
        kelson_slot start = slots[place];
        const kelson_slot *home = bsearch(&start, homes, home_count, sizeof *homes, kl_by_slot);
        if (home && (!home->agent || (start.agent && start.agent != home->agent)))
            left[unmet.count++] = start.slot;
        else queue[ready++] = (waiting){home ? *home : start, place};
    }
    qsort(queue, ready, sizeof *queue, by_agent);
    if (ready && kl_this.run_count && !kl_this.offers)
        kl_this.offers = kl_offers_of(kl_this.runs, kl_this.run_count, &kl_this.offer_count);

    KL_COLUMN(u32, agents, ready);
    KL_COLUMN(u32, counts, ready);
    for (size_t next = 0, end = 0, offer = 0; next < ready;) {
        uint32_t agent = queue[next].start.agent;
        while (end < ready && queue[end].start.agent == agent) end++;
        size_t first = skip_offers(offer, generation, agent);
        offer = skip_offers(first, generation, (uint64_t)agent + 1);
        if (offer > first) {
            unmet.had_offers = true;
            kl_offer *offers = kl_this.offers + first;
            next += launch(work, queue + next, end - next, offers, offer - first, options);
        }
        if (next < end) KL_ADD(agents, agent), KL_ADD(counts, (uint32_t)(end - next));
        while (next < end) left[unmet.count++] = queue[next++].start.slot;
    }
    if (agents.len) add_demand(work, generation, &agents, &counts, options);
    return unmet;
}
