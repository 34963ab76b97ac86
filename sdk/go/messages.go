package kelson

import (
	"encoding/binary"
	"encoding/json/jsontext"
	"maps"
	"slices"
	"strconv"

	"github.com/kelson/kelson/sdk/go/internal/generated/state"
	"github.com/kelson/kelson/sdk/go/internal/generated/tables"
)

// inboxKey is where the seat's state has the messages that a turn had no room for: the kernel shows
// them only once.
const inboxKey = "inbox"

// heldPrefix is where those of an isolated workload wait for its release.
const heldPrefix = "held/"

// Message is something that a task has said over its socket.
type Message struct {
	// Task may have ended since.
	Task TaskID
	Slot int
	// Number counts the messages of that task, from 1.
	Number uint64
	// Body is any JSON.
	Body jsontext.Value
}

// Decode reads the body into a pointer.
func (m Message) Decode(into any) error { return decode(m.Body, into) }

// Hearer is a [Spec] that listens to its tasks.
type Hearer interface {
	// Hear takes one message, those of a task in their order; the workload is looked at afterwards.
	// The message is gone then, so keep what matters: there is room for a few operations and
	// writes, which become true together. An error is logged. Where tasks say more than 200 KiB at
	// once, the same message may come again.
	Hear(work *Work, message Message) error
}

// appendMessage adds to messages in the form in which they wait: four numbers, and the body.
func appendMessage(inbox []byte, task uint64, at place, number uint64, body string) []byte {
	for _, n := range [...]uint64{uint64(at.workload), task, uint64(at.slot), number} {
		inbox = binary.AppendUvarint(inbox, n)
	}
	return append(binary.AppendUvarint(inbox, uint64(len(body))), body...)
}

// cutMessage returns the first of the messages that wait, and the others.
func cutMessage(inbox []byte) (WorkloadID, Message, []byte) {
	next := func() uint64 {
		n, length := binary.Uvarint(inbox)
		inbox = inbox[length:]
		return n
	}
	workload := WorkloadID(next())
	message := Message{Task: TaskID(next()), Slot: int(next()), Number: next()}
	length := next()
	message.Body = inbox[:length:length]
	return workload, message, inbox[length:]
}

// isHidden reports whether the kernel withholds the specification of a workload.
func (t *turn) isHidden(id WorkloadID) bool {
	r := t.cluster.workloads[id]
	// Isolation begins with a new instance, which has not read it.
	if r == nil || r.isGone() || r.spec != nil {
		return false
	}
	_, isShown := tables.WorkloadSpec(uint64(id), t.cluster.versions.Generation[r.row]).Get()
	return !isShown
}

// hold sets the messages of isolated workloads aside, and returns the others.
func (t *turn) hold(inbox []byte) (others []byte) {
	held := map[WorkloadID][]byte{}
	for len(inbox) > 0 {
		id, _, rest := cutMessage(inbox)
		if message := inbox[:len(inbox)-len(rest)]; held[id] != nil || t.isHidden(id) {
			held[id] = append(held[id], message...)
		} else {
			others = append(others, message...)
		}
		inbox = rest
	}
	for _, id := range slices.Sorted(maps.Keys(held)) {
		key := heldPrefix + strconv.FormatUint(uint64(id), 10)
		// Only a skipped workload gets further messages, and those are not kept.
		if _, isHeld := state.Get(key).Get(); !isHeld {
			t.out.countWrite(len(key) + len(held[id]))
			state.Set(0, key, held[id])
		}
	}
	return others
}

// release takes the held messages of workloads that are no longer isolated.
func (t *turn) release() (inbox []byte) {
	for _, key := range state.List(heldPrefix, "") {
		id, err := strconv.ParseUint(key[len(heldPrefix):], 10, 64)
		if err == nil && !t.isHidden(WorkloadID(id)) {
			held, _ := state.Get(key).Get()
			inbox = append(inbox, held...)
			t.out.countWrite(len(key))
			state.Delete(0, key)
		}
	}
	return inbox
}

// hear hands messages to their kinds as far as the turn has room, and keeps the rest for the next.
func (t *turn) hear() {
	if !t.hears {
		return
	}
	inbox, hasWaited := state.Get(inboxKey).Get()
	inbox = append(t.release(), t.hold(inbox)...)
	for page := range tables.Pages(tableMessages) {
		rows := tables.Messages(page)
		for i, task := range rows.Task {
			if at, ok := t.cluster.tasks.placeOf(TaskID(task)); ok {
				inbox = appendMessage(inbox, task, at, rows.Message[i], rows.Body[i])
			}
		}
	}
	for isFirst := true; len(inbox) > 0; isFirst = false {
		workload, message, rest := cutMessage(inbox)
		seat := Seat{turn: t, group: t.out.newGroup()}
		canKeep := min(t.out.left.bytes, t.out.writable())-len(inbox) > lastWords
		canHear := t.out.hasRoom(t.words) && t.out.left.writes > t.out.spare
		// There must be room for a message in return, and for all that may have to wait.
		if t.canLook(messageBytes+len(inbox)) && t.out.writable() >= t.words+len(inbox) {
			seat.reserve, seat.unheard = len(rest), len(rest)
		} else if canKeep && !isFirst || !canHear {
			// Where they cannot be kept the turn will be full, and the kernel shows them again.
			break
		}
		t.hearOne(seat, t.cluster.workloads[workload], message)
		inbox = rest
	}
	if len(inbox) > 0 {
		t.out.countWrite(len(inboxKey) + len(inbox))
		state.Set(0, inboxKey, inbox)
		t.out.wakeAt(t.now)
		// No workload is to see that a task has ended before it has heard its last words.
		t.rows = max(t.rows, mostRows)
	} else if hasWaited {
		t.out.countWrite(len(inboxKey))
		state.Delete(0, inboxKey)
	}
}

func (t *turn) hearOne(seat Seat, r *record, message Message) {
	t.rows += 4 + len(message.Body)/bytesOfARow
	if r == nil || r.isGone() || t.readSpec(r) != nil {
		return
	}
	if hearer, ok := r.spec.(Hearer); ok {
		t.tending.stir(r.id)
		_, err := seat.migrate(r)
		if err == nil {
			err = hearer.Hear(t.newWork(r, seat), message)
		}
		if err != nil {
			seat.Logf(LevelWarn, "a message of %s.%d: %v", r.name, message.Slot, err)
		}
		t.at = nil
	}
}
