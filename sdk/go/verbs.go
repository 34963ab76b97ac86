package kelson

import (
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"strings"

	"github.com/kelson/kelson/sdk/go/internal/generated/outcome"
	"github.com/kelson/kelson/sdk/go/internal/generated/tables"
	"github.com/kelson/kelson/sdk/go/internal/wit"
)

// Call is something that a person asks by a verb of the framework.
type Call struct {
	Verb string
	// Arguments are any JSON; null: none.
	Arguments jsontext.Value
	// Caller is who asks, and Since when that was; neither is known of a query.
	Caller string
	Since  Time
}

// Decode reads the arguments into a pointer.
func (c Call) Decode(into any) error {
	if err := decode(c.Arguments, into); err != nil {
		return fmt.Errorf("the arguments cannot be read: %w", err)
	}
	return nil
}

// ErrUnknown returns the error for a verb that there is not.
func (c Call) ErrUnknown() error { return fmt.Errorf("there is no verb '%s'", c.Verb) }

// Verb answers a call or a query that is about no single workload, with anything that has JSON.
type Verb func(seat *Seat, call Call) (any, error)

// Caller is a [Spec] with verbs that change something.
type Caller interface {
	// Call answers a verb about the workload that its argument "name" names, which is looked at
	// afterwards. What it asks for becomes true together with the answer, also where that is an
	// error. There is room for a few operations and writes: keep what is wanted, and do it in Tend.
	Call(work *Work, call Call) (any, error)
}

// Querier is a [Spec] with verbs that only read.
type Querier interface {
	// Query answers a verb about the workload that its argument "name" names. It must ask for
	// nothing.
	Query(work *Work, call Call) (any, error)
}

// answerCalls answers as many as the turn has room for; the others come again.
func (t *turn) answerCalls() {
	for page := range tables.Pages(tableCalls) {
		rows := tables.Calls(page)
		reserve := min(answerBytes, (t.out.all.bytes-t.words)/2)
		for i, id := range rows.Call {
			if !t.canLook(reserve) || t.rows > mostRows/2 {
				t.out.wakeAt(t.now)
				return
			}
			arguments, ok := tables.CallArguments(id).Get()
			if !ok {
				arguments = "null"
			}
			call := Call{rows.Verb[i], []byte(arguments), rows.Caller[i], Time(rows.CallSince[i])}
			seat := Seat{turn: t, group: t.out.newGroup(), reserve: reserve}
			answer, err := t.call(&seat, call)
			t.reply(seat, id, answer, err)
			t.at = nil
		}
	}
}

func (t *turn) call(seat *Seat, call Call) (any, error) {
	t.rows += rowsOfAWorkload + 2*len(call.Arguments)/bytesOfARow
	if verb := t.framework.Calls[call.Verb]; verb != nil {
		return verb(seat, call)
	}
	r, err := t.named(call)
	if err != nil {
		return nil, err
	}
	t.tending.stir(r.id)
	if caller, ok := r.spec.(Caller); ok {
		if _, err := seat.migrate(r); err != nil {
			return nil, err
		}
		return caller.Call(t.newWork(r, *seat), call)
	}
	return nil, call.ErrUnknown()
}

func (t *turn) reply(seat Seat, id uint64, answer any, err error) {
	var text string
	if err == nil {
		if text = string(encode(answer)); len(text) > seat.reserve {
			err = fmt.Errorf("the call succeeded, but its reply exceeds %d bytes", seat.reserve)
		}
	}
	if err != nil {
		text = clip(err.Error(), textBytes)
		err = errors.New(text)
	}
	t.rows += len(text) / bytesOfARow
	t.out.count(priceNote, len(text))
	result := wit.ResultOf(text, err)
	t.out.others = append(t.out.others, func() { outcome.Reply(seat.group, id, result) })
}

func (t *turn) query(call Call) (any, error) {
	if verb := t.framework.Queries[call.Verb]; verb != nil {
		return verb(&Seat{turn: t}, call)
	}
	r, err := t.named(call)
	if err != nil {
		return nil, err
	}
	if querier, ok := r.spec.(Querier); ok {
		work := t.newWork(r, Seat{turn: t})
		if _, err := work.migrate(r); err != nil {
			return nil, err
		}
		return querier.Query(work, call)
	}
	return nil, call.ErrUnknown()
}

// named returns the workload that the arguments of a verb name, with its specification:
// {"name": "Job/backup"}, or without its kind.
func (t *turn) named(call Call) (*record, error) {
	var about struct {
		Name *string `json:"name"`
	}
	if call.Decode(&about) != nil || about.Name == nil {
		return nil, errors.New(`no such verb, or it requires a workload: {"name": "NAME"}`)
	}
	kind, name, hasKind := strings.Cut(*about.Name, "/")
	if !hasKind {
		kind, name = "", kind
	}
	t.rows += t.cluster.nameAll()
	var found *record
	for i, other := range t.cluster.kinds {
		r := t.cluster.named[fullName{i, name}]
		if r == nil || kind != "" && !strings.EqualFold(kind, other) {
			continue
		}
		if found != nil {
			return nil, fmt.Errorf("'%s' is an ambiguous name: write KIND/%s", name, name)
		}
		found = r
	}
	if found == nil {
		kinds := strings.Join(t.cluster.kinds, " or ")
		return nil, fmt.Errorf("there is no %s '%s' in this namespace", kinds, *about.Name)
	}
	return found, t.readSpec(found)
}
