// What a turn may still say, what it wishes for, and how that crosses.
#include "internal.h"

enum {
    // Launches, kills and forgets of one turn; the rest waits for the next, which comes at once.
    OPERATIONS = 2000,
    // Operations and writes that those leave for a status, notes and what is kept.
    SPARE = 8,
    // Bytes that they leave for the same; of these, state may take KEPT_BYTES.
    WORDS = 5120,
    KEPT_BYTES = 2048,
    // What an author leaves of that for the SDK: bytes of a status, and two writes.
    OWN_BYTES = 1280,
    OWN_WRITES = 2,
    // The host cuts texts for people, and counts what is left.
    TEXT_BYTES = 1024,
};

// In the order of `outcome.prices`.
typedef enum {
    PRICE_LAUNCH, PRICE_KILL, PRICE_FORGET, PRICE_STATUS, PRICE_GOOD, PRICE_QUARANTINE, PRICE_NOTE,
    PRICE_DEMAND, PRICE_WRITE, PRICES,
} price;

kl_account kl_turn;
uint32_t kl_group;
static uint32_t groups, prices[PRICES];
static uint64_t kept_bytes, state_writes;
static kl_list wishes;
// The tasks that are ended or forgotten in another group than 0.
static kl_tree named;

// ---- The account --------------------------------------------------------------------------------

void kl_begin_turn(void) {
    uint32_t operations = kelson_scheduler_outcome_operations_left();
    kl_turn = (kl_account){
        .bytes_left = kelson_scheduler_outcome_bytes_left(),
        .operations_left = operations,
        .writes_left = operations,
    };
    framework_list_u32_t told;
    kelson_scheduler_outcome_prices(&told);
    memcpy(prices, told.ptr, KL_MIN(told.len, PRICES) * sizeof *prices);
    for (const kelson_kind *kind = kelson_this_framework.kinds; kind && kind->name; kind++)
        kept_bytes = KL_MAX(kept_bytes, kind->kept_bytes);
    kl_group = groups = 0;
    state_writes = 0;
    wishes = (kl_list){0};
    kl_clear(&named);
}

void kl_begin_group(void) {
    kl_group = ++groups;
}

static size_t size_of(const char *text) {
    return text ? strlen(text) : 0;
}

static uint64_t bytes_of(const kl_wish *wish) {
    static const price of_type[] = {
        [KL_GOOD] = PRICE_GOOD,      [KL_QUARANTINE] = PRICE_QUARANTINE, [KL_KILL] = PRICE_KILL,
        [KL_VARIABLE] = PRICE_WRITE, [KL_LESS_OF] = PRICE_WRITE,         [KL_LAUNCH] = PRICE_LAUNCH,
        [KL_FORGET] = PRICE_FORGET,  [KL_STATUS] = PRICE_STATUS,         [KL_NOTE] = PRICE_NOTE,
        [KL_REPLY] = PRICE_NOTE,     [KL_SEND] = PRICE_NOTE,
    };
    size_t texts = size_of(wish->text) + size_of(wish->more);
    if (wish->type == KL_STATUS) texts = KL_MIN(texts, TEXT_BYTES + 64);
    if (wish->type == KL_NOTE || wish->type == KL_QUARANTINE) texts = KL_MIN(texts, TEXT_BYTES);
    return prices[of_type[wish->type]] + texts;
}

bool kl_has_room(uint64_t beside) {
    return kl_turn.bytes_left >= WORDS + kept_bytes + beside + prices[PRICE_LAUNCH] &&
           kl_turn.operations_left > SPARE && kl_turn.operations < OPERATIONS;
}

// The first write of a turn is always tried: one that is too large for any turn is told by the
// kernel, and not put off for ever.
static bool may_write(uint64_t bytes) {
    if (!kl_turn.written_bytes) return true;
    if (!state_writes) state_writes = kelson_limit("state-writes");
    return kl_turn.written_bytes + bytes <= state_writes;
}

bool kl_has_room_for_work(uint64_t beside) {
    return kl_has_room(beside) && kl_turn.writes_left >= SPARE &&
           may_write(KEPT_BYTES + kept_bytes + beside + 64);
}

bool kl_has_spare_room(const kl_wish *wish) {
    return kl_turn.operations_left > 1 && kl_turn.bytes_left >= bytes_of(wish) + OWN_BYTES;
}

bool kl_leaves_spare_bytes(const kl_wish *wish) {
    return kl_turn.bytes_left >= bytes_of(wish) + WORDS + kept_bytes;
}

bool kl_has_room_to_write(size_t bytes) {
    return kl_turn.writes_left > OWN_WRITES && may_write(bytes + 64) &&
           kl_turn.bytes_left >= prices[PRICE_WRITE] + bytes + OWN_BYTES;
}

void kl_write(const char *key, const char *value) {
    size_t bytes = strlen(key) + size_of(value);
    kl_turn.bytes_left = KL_LESS(kl_turn.bytes_left, prices[PRICE_WRITE] + bytes);
    kl_turn.writes_left = KL_LESS(kl_turn.writes_left, 1);
    kl_turn.written_bytes += bytes;
    if (!kl_hold_back(key, value)) kl_send_write(key, value);
}

void kl_send_write(const char *key, const char *value) {
    framework_list_u8_t content = {(uint8_t *)value, size_of(value)};
    if (value) kelson_scheduler_state_set(kl_group, KL_STRING(key), &content);
    else kelson_scheduler_state_delete(kl_group, KL_STRING(key));
}

void kl_wish_for(kl_wish wish) {
    uint64_t bytes = bytes_of(&wish);
    kl_turn.bytes_left = KL_LESS(kl_turn.bytes_left, bytes);
    if (wish.type != KL_VARIABLE && wish.type != KL_LESS_OF) {
        kl_turn.operations++;
        kl_turn.operations_left = KL_LESS(kl_turn.operations_left, 1);
    }
    wish.group = kl_group;
    bool is_forget = wish.type == KL_FORGET;
    if (kl_group && (is_forget || wish.type == KL_KILL)) kl_put(&named, wish.subject, 0);
    // Group 0 comes first, and a group that names a forgotten task is refused.
    else if (is_forget && kl_find(&named, wish.subject, 0)) wish.group = ++groups;
    if (wish.text) wish.text = kl_copy(&kl_lasting, wish.text, strlen(wish.text));
    if (wish.more) wish.more = kl_copy(&kl_lasting, wish.more, strlen(wish.more));
    wishes.count = kl_turn.wishes++;
    *(kl_wish *)kl_push(&kl_lasting, &wishes, sizeof wish) = wish;
}

// ---- Wishes -------------------------------------------------------------------------------------

#define EACH_WISH(wish)                                                                            \
    for (kl_wish *wish = wishes.items, *end = wish + kl_turn.wishes; wish < end; wish++)

static void send_kills_or_forgets(kl_wish_type type) {
    KL_COLUMN(u32, group, kl_turn.operations);
    KL_COLUMN(u64, task, kl_turn.operations);
    KL_COLUMN(u32, reason, kl_turn.operations);
    EACH_WISH(wish) {
        if (wish->type != type) continue;
        KL_ADD(group, wish->group);
        KL_ADD(task, wish->subject);
        KL_ADD(reason, wish->first);
    }
    if (task.len && type == KL_KILL) kelson_scheduler_outcome_kill(&group, &task, &reason);
    if (task.len && type == KL_FORGET) kelson_scheduler_outcome_forget(&group, &task);
}

static void send_launches(void) {
    KL_COLUMN(u32, group, kl_turn.operations);
    KL_COLUMN(u64, workload, kl_turn.operations);
    KL_COLUMN(u64, generation, kl_turn.operations);
    KL_COLUMN(u32, template, kl_turn.operations);
    KL_COLUMN(u32, slot, kl_turn.operations);
    KL_COLUMN(u32, offer, kl_turn.operations);
    EACH_WISH(wish) {
        if (wish->type == KL_VARIABLE || wish->type == KL_LESS_OF) {
            // It is about the launch that comes next.
            framework_list_u32_t row = {&(uint32_t){offer.len}, 1};
            framework_list_string_t name = {KL_STRING(wish->text), 1};
            framework_list_string_t value = {KL_STRING(wish->more ? wish->more : ""), 1};
            framework_list_u64_t amount = {&wish->number, 1};
            if (wish->more) kelson_scheduler_outcome_launch_environment(&row, &name, &value);
            else kelson_scheduler_outcome_launch_resources(&row, &name, &amount);
        }
        if (wish->type != KL_LAUNCH) continue;
        KL_ADD(group, wish->group);
        KL_ADD(workload, wish->subject);
        KL_ADD(generation, wish->number);
        KL_ADD(template, 0);
        KL_ADD(slot, wish->first);
        KL_ADD(offer, wish->second);
    }
    if (offer.len)
        kelson_scheduler_outcome_launch(&group, &workload, &generation, &template, &slot, &offer);
}

// Sends the wishes of a type that crosses one by one.
static void send_each(kl_wish_type type) {
    EACH_WISH(it) {
        if (it->type != type) continue;
        framework_string_t *text = KL_STRING(it->text ? it->text : "");
        kelson_scheduler_outcome_result_string_string_t answer = {it->first, {*text}};
        switch (type) {
        case KL_GOOD:
            kelson_scheduler_outcome_set_good_generation(it->group, it->subject, it->number);
            break;
        case KL_QUARANTINE:
            kelson_scheduler_outcome_quarantine(it->group, it->subject, it->number, text);
            break;
        case KL_STATUS:
            kelson_scheduler_outcome_set_status(it->group, it->subject, it->number, it->first,
                                                it->second, text, KL_STRING(it->more));
            break;
        case KL_NOTE: kelson_scheduler_outcome_note(it->subject, text); break;
        case KL_REPLY: kelson_scheduler_outcome_reply(it->group, it->subject, &answer); break;
        default: kelson_scheduler_outcome_send(it->group, it->subject, text); break;
        }
    }
}

void kl_send_wishes(void) {
    if (!kl_turn.wishes) return;
    send_each(KL_GOOD);
    send_each(KL_QUARANTINE);
    send_kills_or_forgets(KL_KILL);
    send_launches();
    send_kills_or_forgets(KL_FORGET);
    for (kl_wish_type type = KL_STATUS; type <= KL_SEND; type++) send_each(type);
    kl_turn.wishes = 0;
}
