import org.apache.spark.sql.Row;
import org.apache.spark.sql.SparkSession;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;

/** Runs each line of its input as a statement of Spark SQL, and prints the rows in one line. */
final class Sql {
  private Sql() {}

  public static void main(String[] args) throws IOException {
    try (SparkSession spark = SparkSession.builder().master("local[*]").getOrCreate();
        BufferedReader in =
            new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))) {
      for (String line = in.readLine(); line != null; line = in.readLine()) {
        StringBuilder rows = new StringBuilder();
        for (Row row : spark.sql(line).collectAsList()) {
          rows.append(row);
        }
        System.out.println(rows);
      }
    }
  }
}
