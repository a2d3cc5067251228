import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.PrintWriter;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.OffsetDateTime;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.CatalogUtil;
import org.apache.iceberg.catalog.Catalog;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.data.IcebergGenerics;
import org.apache.iceberg.data.Record;
import org.apache.iceberg.util.ByteBuffers;

/** Writes each row of an Iceberg table as a line of JSON. Arguments: OUTPUT CATALOG TABLE [PROPERTY=VALUE]... */
public class ReadTable {
    public static void main(String[] arguments) throws Exception {
        Map<String, String> properties = new HashMap<>();
        for (String each : Arrays.copyOfRange(arguments, 3, arguments.length)) {
            String[] pair = each.split("=", 2);
            properties.put(pair[0], pair[1]);
        }
        Catalog catalog = CatalogUtil.buildIcebergCatalog(arguments[1], properties, new Configuration());
        ObjectMapper json = new ObjectMapper();
        try (var rows = IcebergGenerics.read(catalog.loadTable(TableIdentifier.parse(arguments[2]))).build();
                var output = new PrintWriter(arguments[0], StandardCharsets.UTF_8)) {
            for (Record row : rows) {
                output.println(json.writeValueAsString(plain(row)));
            }
        }
        System.exit(0);
    }

    /** Converts structs to maps, bytes to hexadecimal text, and timestamps to milliseconds. */
    static Object plain(Object value) {
        if (value instanceof Record record) {
            Map<String, Object> fields = new HashMap<>();
            record.struct().fields().forEach(field -> fields.put(field.name(), plain(record.getField(field.name()))));
            return fields;
        }
        if (value instanceof List<?> list) {
            return list.stream().map(ReadTable::plain).toList();
        }
        if (value instanceof ByteBuffer bytes) {
            return HexFormat.of().formatHex(ByteBuffers.toByteArray(bytes));
        }
        return value instanceof OffsetDateTime time ? time.toInstant().toEpochMilli() : value;
    }
}
