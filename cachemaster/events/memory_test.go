package events

import (
	"fmt"
	"strings"
	"testing"

	"millrace/internal/testmode"
)

func TestLargeBodiesAreRefusedCheaply(t *testing.T) {
	const size = maxBody / 8 // the cost is in proportion
	empties := "[" + strings.Repeat("{},", size/3) + "{}]"
	for what, body := range map[string]string{
		"messages":       empties,
		"records":        `{"Records":` + empties + `}`,
		"records in SNS": fmt.Sprintf(`{"Type":"Notification","Message":%q}`, `{"Records":`+empties+`}`),
	} {
		testmode.AllocatesAtMost(t, what, 16*size, func() { new(world).post(t, bearer, body, 400) })
	}
}
