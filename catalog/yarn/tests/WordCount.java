// Lint class path: org.apache.hadoop:hadoop-common:3.5.0 org.apache.hadoop:hadoop-annotations:3.5.0
// Lint class path: org.apache.hadoop:hadoop-mapreduce-client-core:3.5.0

import java.io.IOException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.io.LongWritable;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.mapreduce.Job;
import org.apache.hadoop.mapreduce.Mapper;
import org.apache.hadoop.mapreduce.Reducer;
import org.apache.hadoop.mapreduce.lib.input.FileInputFormat;
import org.apache.hadoop.mapreduce.lib.output.FileOutputFormat;

/**
 * Usage: WordCount NAME. Submits a job that counts the words in /NAME/in, and writes /NAME/out. Its
 * mapper creates /NAME/started, and waits for /NAME/released.
 */
public final class WordCount {
    private WordCount() {}

    public static final class Split extends Mapper<LongWritable, Text, Text, LongWritable> {
        @Override
        protected void setup(Context task) throws IOException, InterruptedException {
            Path home = new Path("/" + task.getJobName());
            var files = home.getFileSystem(task.getConfiguration());
            files.mkdirs(new Path(home, "started"));
            while (!files.exists(new Path(home, "released"))) {
                task.progress();
                Thread.sleep(1000);
            }
        }

        @Override
        protected void map(LongWritable offset, Text line, Context output)
                throws IOException, InterruptedException {
            for (String word : line.toString().split(" ")) {
                output.write(new Text(word), new LongWritable(1));
            }
        }
    }

    public static final class Add extends Reducer<Text, LongWritable, Text, LongWritable> {
        @Override
        protected void reduce(Text word, Iterable<LongWritable> counts, Context output)
                throws IOException, InterruptedException {
            long total = 0;
            for (LongWritable count : counts) {
                total += count.get();
            }
            output.write(word, new LongWritable(total));
        }
    }

    public static void main(String[] arguments) throws Exception {
        String name = arguments[0];
        Job job = Job.getInstance();
        job.setJobName(name);
        job.setJarByClass(WordCount.class);
        job.setMapperClass(Split.class);
        job.setReducerClass(Add.class);
        job.setOutputKeyClass(Text.class);
        job.setOutputValueClass(LongWritable.class);
        FileInputFormat.setInputPaths(job, new Path("/" + name + "/in"));
        FileOutputFormat.setOutputPath(job, new Path("/" + name + "/out"));
        job.submit();
    }
}
