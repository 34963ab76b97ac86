// Package wit is what the generated bindings stand on: the types of WIT that Go lacks, memory that
// is shared with the host, and natively the way to the harness.
package wit

// Option is a value, or none.
type Option[T any] struct {
	value  T
	isSome bool
}

// Some returns an option with a value.
func Some[T any](value T) Option[T] { return Option[T]{value, true} }

// None returns an option without a value.
func None[T any]() Option[T] { return Option[T]{} }

// Get returns the value, and whether there is one.
func (o Option[T]) Get() (T, bool) { return o.value, o.isSome }

// The tags of a [Result].
const (
	ResultOk = iota
	ResultErr
)

// Result is an answer, or the sentence that says why there is none. The treaty has no other errors
// than sentences.
type Result[T any, E ~string] struct {
	tag int
	ok  T
	err E
}

// ResultOf returns the error where there is one, and otherwise the value.
func ResultOf[T any](value T, err error) Result[T, string] {
	if err != nil {
		return Result[T, string]{tag: ResultErr, err: err.Error()}
	}
	return Result[T, string]{ok: value}
}

// Tag returns [ResultOk] or [ResultErr].
func (r Result[T, E]) Tag() int { return r.tag }

// Ok returns the answer.
func (r Result[T, E]) Ok() T { return r.ok }

// Err returns why there is no answer.
func (r Result[T, E]) Err() E { return r.err }

// Tuple2 is a pair.
type Tuple2[A, B any] struct {
	F0 A
	F1 B
}

// Scheduler is one instance of what the treaty exports.
type Scheduler interface {
	Ask(question, arguments string) (string, error)
	Restore() error
	Turn(now, seed, number uint64) error
}
