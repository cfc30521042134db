// Command released builds the program of the first release, and prints its path.
package main

import (
	"context"
	"fmt"
	"os"

	"millrace/internal/testenv"
)

func main() {
	binary, err := testenv.FirstRelease.Binary(context.Background())
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Println(binary)
}
