// Makes the calls of Confluent's serializers: one JSON request per line of input, and one JSON answer per line of output.
// The test adds the prefix under which Flink has Confluent's classes.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.squareup.wire.schema.Location;
import com.squareup.wire.schema.internal.parser.ProtoParser;
import io.confluent.kafka.schemaregistry.avro.AvroSchema;
import io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import io.confluent.kafka.schemaregistry.client.rest.RestService;
import io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.io.DecoderFactory;

public class Calls {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static CachedSchemaRegistryClient client;
    private static RestService rest;

    public static void main(String[] arguments) throws Exception {
        Map<String, String> config = new HashMap<>();
        for (int index = 1; index < arguments.length; index++) {
            String[] pair = arguments[index].split("=", 2);
            config.put(pair[0], pair[1]);
        }
        rest = new RestService(arguments[0]);
        client = new CachedSchemaRegistryClient(rest, 1000, config);
        Scanner input = new Scanner(System.in, StandardCharsets.UTF_8);
        while (input.hasNextLine()) {
            Object answer;
            try {
                answer = call(JSON.readTree(input.nextLine()));
            } catch (RestClientException error) {
                answer = Map.of("error", error.getErrorCode());
            } catch (Exception error) {
                answer = Map.of("error", error.toString());
            }
            System.out.write(JSON.writeValueAsBytes(answer));
            System.out.println();
        }
    }

    private static Object call(JsonNode request) throws Exception {
        String subject = request.path("subject").asText(), text = request.path("text").asText();
        int id = request.path("id").asInt();
        client.reset();
        switch (request.get("call").asText()) {
            case "print": // the schema of a generated class
                Schema.Parser parser = new Schema.Parser().setValidateDefaults(false);
                request.path("references").forEach(each -> parser.parse(each.asText()));
                return parser.parse(text).toString();
            case "lookup":
                return rest.lookUpSubjectVersion(text, subject).getId();
            case "getId":
                return client.getId(subject, new AvroSchema(text));
            case "register":
                return client.register(subject, new AvroSchema(text));
            case "getSchema":
                return client.getSchemaById(id).rawSchema().toString();
            case "getMetadata":
                return client.getLatestSchemaMetadata(subject).getMetadata().getProperties();
            case "read": // a record without fields, with a schema that has added one, in Avro 1.11 and 1.12
                Schema writer = new Schema.Parser().parse(request.get("writer").asText());
                Schema reader = new Schema.Parser().parse(text);
                var older = new org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader<>(
                    new AvroSchema(writer.toString()).rawSchema(), new AvroSchema(text).rawSchema());
                older.read(null, org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory.get().binaryDecoder(new byte[0], null));
                var decoder = DecoderFactory.get().binaryDecoder(new byte[0], null);
                return new GenericDatumReader<>(writer, reader).read(null, decoder) != null;
            case "parseProto":
                var file = ProtoParser.Companion.parse(Location.get(""), rest.getId(id).getSchemaString());
                return file.getTypes().stream().map(each -> each.getName()).toList();
            case "decodeProto":
                var descriptor = FileDescriptorProto.parseFrom(Base64.getDecoder().decode(text));
                var type = FileDescriptor.buildFrom(descriptor, new FileDescriptor[0]).getMessageTypes().get(0);
                return DynamicMessage.parseFrom(type, request.get("record").binaryValue()).toString();
            default:
                throw new IllegalArgumentException(request.toString());
        }
    }
}
