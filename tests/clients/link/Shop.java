import java.io.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.CloseOptions;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

/**
 * The instances of an application in one JVM. Each line of standard input starts or stops one:
 * "producer NAME PROPERTIES", "consumer NAME PROPERTIES GROUP PROTOCOL", "streams NAME PROPERTIES PROTOCOL STATE_DIR"
 * and "stop NAME". Each start makes a new client. Standard output has a line for each event.
 */
public class Shop {
    static final Map<String, AutoCloseable> running = new HashMap<>();
    static final Map<String, AtomicLong> sent = new HashMap<>();

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; System.out.println("done")) {
            String[] words = line.split(" ");
            if (words[0].equals("stop")) {
                running.remove(words[1]).close();
                continue;
            }
            var settings = new Properties();
            try (var file = new FileReader(words[2])) { settings.load(file); }
            running.put(words[1], switch (words[0]) {
                case "producer" -> producer(words[1], settings);
                case "consumer" -> consumer(words[1], settings, words[3], words[4]);
                default -> streams(words[1], settings, words[3], words[4]);
            });
        }
        Runtime.getRuntime().halt(0);
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        System.out.println("failed " + error);
    }

    /** Repeats a step on a thread until it is closed, and then closes the client. */
    static AutoCloseable loop(Runnable step, Runnable close) {
        var isStopped = new AtomicBoolean();
        var thread = new Thread(() -> {
            while (!isStopped.get()) step.run();
            close.run();
        });
        thread.start();
        return () -> { isStopped.set(true); thread.join(); };
    }

    /** Sends the orders "NAME:0", "NAME:1", ... at the default settings, and continues the numbers after a restart. */
    static AutoCloseable producer(String name, Properties settings) {
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var next = sent.computeIfAbsent(name, key -> new AtomicLong());
        return loop(() -> {
            long number = next.getAndIncrement();
            producer.send(new ProducerRecord<>("orders", "customer-" + number % 16, name + ":" + number), (at, error) -> {
                if (error != null) fail(error);
                else System.out.println("acked " + at.partition() + " " + at.offset() + " " + name + ":" + number);
            });
            java.util.concurrent.locks.LockSupport.parkNanos(10_000_000);
        }, producer::close);
    }

    static AutoCloseable consumer(String name, Properties settings, String group, String protocol) {
        settings.put("group.id", group);
        settings.put("group.protocol", protocol);
        settings.put("auto.offset.reset", "earliest");
        if (protocol.equals("classic")) settings.put("heartbeat.interval.ms", 200);
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("orders"));
        return loop(() -> {
            for (var each : consumer.poll(Duration.ofMillis(200)))
                System.out.println("read " + group + " " + name + " " + each.partition() + " " + each.offset() + " " + each.value());
        }, consumer::close);
    }

    /** Regroups the orders by the last digit of their number, and writes each digit's running "COUNT:SUM". */
    static AutoCloseable streams(String name, Properties settings, String protocol, String stateDirectory) {
        settings.put("application.id", name);
        settings.put("group.protocol", protocol);
        settings.put("state.dir", stateDirectory);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("statestore.cache.max.bytes", 0);
        settings.put("repartition.purge.interval.ms", 1000);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        var builder = new StreamsBuilder();
        builder.<String, String>stream("orders")
            .groupBy((customer, order) -> order.substring(order.length() - 1))
            .aggregate(() -> "0:0", (digit, order, total) -> (part(total, 0) + 1) + ":" + (part(total, 1) + part(order, 1)))
            .toStream().to(name + "-totals");
        var streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> {
            fail(error);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
        return () -> streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
    }

    static long part(String text, int index) {
        return Long.parseLong(text.split(":")[index]);
    }
}
