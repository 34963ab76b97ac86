package kelson

import (
	"fmt"

	"github.com/kelson/kelson/sdk/go/internal/generated/state"
)

// keptForm stands beside the values of a workload, under the same name in all SDKs.
const keptForm = Kept[uint32]("#form")

// Migrator is a [Spec] whose kept values have had other forms; [Kind.KeptForm] counts them.
type Migrator interface {
	// Migrate brings what is kept of a workload from an earlier form to this one: once, before any
	// other method sees it. Its writes always have room and become true together, so they must be
	// no more than one turn holds.
	//
	// With an error the workload is Degraded, and it is asked again at the next look. What was
	// written until then holds, so read all before you write.
	Migrate(work *Work, from uint32) error
}

// migrate has what is kept of a workload brought to the form of this version, and reports whether
// that has taken room of the turn. A query cannot, and refuses to read another form.
func (s *Seat) migrate(r *record) (hasWritten bool, _ error) {
	if r.hasNoForm {
		return false, nil
	}
	t, own := s.turn, s.turn.framework.Kinds[r.kind].KeptForm
	found, err := read[uint32](s, keptKey(r.id, string(keptForm)))
	if err != nil {
		return false, err
	}
	if found == own {
		// Any other may have been written in this turn, and be refused yet.
		r.hasNoForm = own == 0
		return false, nil
	}
	hasValues := len(state.List(keptKey(r.id, ""), "")) > 0
	if found > own || t.out == nil && hasValues {
		const words = "what is kept of it has form %d, and this version reads form %d"
		return false, fmt.Errorf(words, found, own)
	}
	if t.out == nil {
		return false, nil
	}
	// It has a group to itself: later looks of this turn write the new form, whatever is refused.
	work := t.newWork(r, Seat{turn: t, group: s.group, mayOverdraw: true})
	s.group = t.out.newGroup()
	if migrator, ok := r.spec.(Migrator); ok && hasValues {
		// It may fill the turn. What came before is to count then, so that the next has more room.
		t.out.send()
		if err := migrator.Migrate(work, found); err != nil {
			return true, err
		}
	}
	if keptForm.Set(work, own); state.BytesLeft() == 0 {
		return true, errStateIsFull
	}
	// A call or a message has no second look to make up for the room that is gone.
	s.mayOverdraw = !s.isTending && !t.canLook(s.reserve)
	return true, nil
}
