package kelson

import (
	"math"
	"time"
)

// After a healthy life of at least this long, a failure is the first of a new row, however many
// there were before.
const steady = time.Minute

// Backoff says how long a slot waits before it is tried again after failures in a row. It may be a
// field of a [Spec].
type Backoff struct {
	// Initial is the first pause.
	Initial time.Duration `json:"initial" default:"1s" doc:"The first pause."`
	// Factor is by what each further pause is longer.
	Factor float64 `json:"factor" default:"1.15" min:"1" max:"100" doc:"By what pauses grow."`
	// Max is the longest pause.
	Max time.Duration `json:"max" default:"5m" doc:"The longest pause."`
}

var defaultBackoff = Backoff{Initial: time.Second, Factor: 1.15, Max: 5 * time.Minute}

// Pause returns the pause after so many failures in a row.
func (b Backoff) Pause(failures int) time.Duration {
	pause, longest := b.Initial.Milliseconds(), b.Max.Milliseconds()
	if thousandths := int64(math.Round(b.Factor * 1000)); thousandths > 1000 {
		for i := 1; i < failures && pause > 0 && pause < longest; i++ {
			pause = max(pause*thousandths/1000, pause+1)
		}
	}
	return time.Duration(min(pause, longest)) * time.Millisecond
}

// Problems returns what is wrong with it, where it stands at this place.
func (b Backoff) Problems(at Path) []Problem {
	if b.Max < b.Initial {
		return []Problem{at.Field("max").Problemf("must not be shorter than initial")}
	}
	return nil
}

// RetryAt returns from when on the slot of an ended task may be tried again.
//
// That is at once where a person asked it to end or its agent died under it, after a long healthy
// life, and where the first try of the slot was healthy for minHealthy: no loop can come of these.
// Everything else pauses, a death by a signal from nowhere included: a program that faults looks
// the same.
func (b Backoff) RetryAt(ended Task, minHealthy time.Duration) Time {
	if isForgiven(ended.taskRow, minHealthy) {
		return ended.StateSince()
	}
	return ended.StateSince().Add(b.Pause(ended.Attempts()))
}

// isForgiven reports whether the end of a task is no part of a loop, as [Backoff.RetryAt] tells it.
func isForgiven(ended taskRow, minHealthy time.Duration) bool {
	healthyFor := max(ended.StateSince().Sub(ended.HealthySince()), 0)
	wasHealthy := ended.HealthySince() != 0 &&
		(healthyFor >= steady || healthyFor >= minHealthy && ended.Attempts() <= 1)
	return ended.IsEndedByHand() && ended.IsStopAsked() || ended.IsAgentLost() || wasHealthy
}
