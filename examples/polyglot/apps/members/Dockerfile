FROM node:26-slim
WORKDIR /app
COPY . .
RUN npm run build
USER 65532:65532
CMD ["node", "main.ts"]
