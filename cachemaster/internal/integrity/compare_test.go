package integrity

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"millrace/api"
)

func TestJudge(t *testing.T) {
	t.Parallel()
	// Master 0 leads. A letter is a state; - is no answer, ! damage, and v another version.
	for _, c := range []struct{ states, wrong, rejected string }{
		{"a", "", ""},
		{"aaa", "", ""},
		{"aab", "2", "2"},
		{"baa", "0", "0"},
		{"abc", "12", "1"},
		{"ab", "1", ""},
		{"ab-", "", ""},
		{"abv", "", ""},
		{"aav", "", ""},
		{"ab!", "2", ""},
		{"baaa-", "0", "0"},
		{"aaabc", "34", "34"},
		{"aabb-", "", ""},
		{"aabbc", "234", "2"},
	} {
		var answers []answer
		for i, state := range []byte(c.states) {
			a := answer{id: strconv.Itoa(i), reply: &api.CheckStateReply{Hash: uint64(state)}}
			switch state {
			case '-':
				a.reply, a.err = nil, errors.New("it is down")
			case '!':
				a.reply.Damage = "a page"
			case 'v':
				a.reply.Version = "other"
			}
			answers = append(answers, a)
		}
		findings, rejected := judge(answers, "0", "")
		if wrong, told := wrongIn(findings), wrongIn(rejected); wrong != c.wrong || told != c.rejected {
			t.Errorf("%s: %q are wrong and %q rejected, want %q and %q", c.states, wrong, told, c.wrong, c.rejected)
		}
		if want := len(c.wrong) + strings.Count(c.states, "-") + strings.Count(c.states, "v"); len(findings) != want {
			t.Errorf("%s: the findings are %v", c.states, findings)
		}
	}
}

func wrongIn(findings []Finding) string {
	var ids strings.Builder
	for _, f := range findings {
		if f.Wrong {
			ids.WriteString(f.Master)
		}
	}
	return ids.String()
}
