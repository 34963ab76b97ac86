// Kept values whose form has changed from one version of a scheduler to the next.
#include "internal.h"

bool kl_migrate(void) {
    const kelson_work *work = kl_this.work;
    kl_workload *workload = kl_workload_of(work->id);
    if (workload->has_no_form) return true;
    kelson_json kept = kelson_kept(work, KL_FORM);
    uint32_t found = kept.text ? (uint32_t)strtoull(kept.text, NULL, 10) : 0;
    uint32_t own = work->kind->kept_form;
    if (found == own) {
        // Any other may have been written in this turn, and be refused yet.
        workload->has_no_form = own == 0;
        return true;
    }
    size_t count;
    kelson_kept_names(work, "", &count);
    bool has_values = count || kept.text;
    kl_role role = kl_this.role;
    if (found > own || (role == KL_READS && has_values)) {
        kelson_fail("what is kept of it has form %u, and this version reads form %u", found, own);
        return false;
    }
    if (role == KL_READS) return true;

    // Half of it must never count. Where it fills the turn, none of its group does; what was wished
    // before goes first and counts, so that the next turn has more room.
    if (has_values) kl_send_wishes();
    kl_this.role = KL_CHANGES;
    kl_this.may_overdraw = true;
    if (has_values && work->kind->migrate) work->kind->migrate(work, found);
    if (!kl_this.failure) kelson_keep(work, KL_FORM, kelson_format("%u", own));
    if (kelson_state_left() == 0) kelson_fail(KL_STATE_IS_FULL);
    kl_this.role = role;
    kl_this.is_first = false;
    // It has a group to itself: the rest of this turn writes the new form, whatever is refused.
    kl_begin_group();

    // `tend` can wait for a turn that has room; a call or a message cannot.
    bool is_short = !kl_has_room_for_work(0);
    kl_this.is_cut = is_short && role == KL_TENDS && !kl_this.failure;
    kl_this.may_overdraw = is_short && role != KL_TENDS;
    return !kl_this.failure && !kl_this.is_cut;
}
